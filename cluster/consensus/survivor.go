package consensus

import (
	"errors"

	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/placement"
)

// Survivor is the cluster state of a stopped node, opened so that the cluster can be recovered from it. It is
// not safe for concurrent use.
type Survivor struct {
	g     *Group
	state *meta.State
}

// OpenSurvivor opens a group's directory for Recover. It treats all entries of the log as committed. The lost
// majority may have committed any of these entries, and it does no harm to commit an entry that the majority had
// not committed. The stored state does not change before Recover. cfg needs FS, Dir, Self, Clock, Rand and Times.
func OpenSurvivor(cfg Config) (*Survivor, error) {
	cfg.Manual, cfg.survivor, cfg.Transport = true, true, noTransport{}
	if err := cfg.check(); err != nil {
		return nil, err
	}
	g := &Group{cfg: cfg, dead: map[placement.NodeID]uint64{}}
	if err := g.load(); err != nil {
		return nil, err
	}
	g.enter(func() {}) // applies the log
	s := &Survivor{g, g.view}
	if err := g.Err(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

type noTransport struct{}

func (noTransport) Send(placement.NodeID, []byte) bool { return false }

// State returns the state that the cluster would continue from. That is the survivor's own, including every
// entry of its log, unless Consider has found a newer one.
func (v *Survivor) State() *meta.State { return v.state }

// Consider adopts a brick's copy of the state if the survivor's state is older, and reports whether it did.
func (v *Survivor) Consider(copied *meta.State) bool {
	older := v.state.CheckNotOlder(copied) != nil
	if older {
		v.state = copied
	}
	return older
}

// Salvage returns what Recover would do about data that the state does not describe.
func (v *Survivor) Salvage(r meta.Recovery) (disks.Salvage, error) {
	_, salvage, err := v.state.Recover(v.g.cfg.Self, v.g.view, r)
	return salvage, err
}

// Recover makes the survivor the only voter, and removes all other members except r.Keep. It is atomic, and
// durable on return.
func (v *Survivor) Recover(r meta.Recovery) (*meta.State, error) {
	g := v.g
	g.mu.Lock()
	defer g.runAndUnlock()
	if g.failed != nil {
		return nil, g.failed
	}
	s, _, err := v.state.Recover(v.g.cfg.Self, v.g.view, r)
	if err != nil {
		return nil, err
	}
	g.wal.session = max(g.wal.session, s.Session(g.cfg.Self).ID+1) // a state from a brick may know later sessions than the log does
	if err := g.restart(s); err != nil {
		return nil, g.fail(err)
	}
	return s, nil
}

// Close releases the directory.
func (v *Survivor) Close() error { return errors.Join(v.g.log.Close(), v.g.lock.Close()) }
