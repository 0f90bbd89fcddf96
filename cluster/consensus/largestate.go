package consensus

import (
	"sync"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"petal/cluster/meta"
)

// largeState is a threshold. A state with at least this many disk snapshots is encoded on a separate goroutine.
// Encoding takes about a microsecond per snapshot, and heartbeats and leases must not wait for that. Tests lower it.
var largeState = 10_000

// encoder holds the work on large states. Group.mu guards all fields except the field running.
type encoder struct {
	running  sync.WaitGroup
	encoding bool             // a snapshot for a follower is being prepared
	ready    *raftpb.Snapshot // the prepared snapshot, until raft takes it or the log is trimmed
}

// aside runs work, which encodes or writes the state s, without holding the lock. It then calls done under
// the lock, unless the group has failed. If s is large, work runs on a separate goroutine.
func (g *Group) aside(s *meta.State, work func() error, done func(error)) {
	if s.SnapshotCount() < largeState {
		g.later(func() {
			g.cfg.Background(func() {
				err := work()
				g.enter(func() { done(err) })
			})
		})
		return
	}
	g.wal.encoder.running.Add(1)
	go func() {
		err := work()
		g.wal.encoder.running.Done()
		g.enter(func() { done(err) })
	}()
}

// Snapshot returns the applied state for raft to send to a follower. A large state is encoded in the
// background. Snapshot returns ErrSnapshotTemporarilyUnavailable meanwhile, and when raft asks again, the
// result may be slightly older than the applied state.
func (s *storage) Snapshot() (*raftpb.Snapshot, error) {
	g, v := s.group, s.group.view
	snapshot := &raftpb.Snapshot{Metadata: metadata(v)}
	encode := func() (err error) {
		snapshot.Data, err = v.Marshal()
		return err
	}
	if v.SnapshotCount() < largeState {
		return snapshot, encode()
	}
	e := &g.wal.encoder
	ready := e.ready
	e.ready = nil
	// Use the prepared snapshot only if the log still continues where it ends, and if raft's members have not
	// changed since. A follower refuses a snapshot that does not list it as a member.
	if first, _ := s.FirstIndex(); ready != nil && ready.Metadata.GetIndex()+1 >= first &&
		ready.Metadata.ConfState.Equivalent(snapshot.Metadata.ConfState) == nil {
		return ready, nil
	}
	if !e.encoding {
		e.encoding = true
		g.aside(v, encode, func(err error) {
			if e.encoding, e.ready = false, snapshot; err != nil {
				g.fail(err)
			}
		})
	}
	return nil, raft.ErrSnapshotTemporarilyUnavailable
}
