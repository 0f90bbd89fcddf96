package consensus

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/journal"
	"petal/placement"
)

// wal is raft's durable storage. It consists of a journal of Records, and the state file.
//
//	raft/     ... | entries 5-7, hard | entries 8 | mark 8, hard | entries 9 | entries 9', 10' |
//	snapshot      the state after entry 8
//
// A Record holds changes that must become durable together: log entries, and raft's term, vote and commit
// index ("hard"). A message that depends on a Record is sent only after the Record is durable. An entry whose
// index is already in the log replaces that entry and all later ones, as 9' does in the picture.
//
// To store a snapshot, the group writes the state file, then appends a mark with the snapshot's index to the
// journal, and then trims the journal.
type wal struct {
	hard         *metapb.Hard      // term, vote and commit index as of the last record
	session      uint64            // of this process
	renewing     uint64            // the next session while its record is being written; otherwise 0
	records      []walRecord       // the records that have entries, oldest first
	queue        []*walWrite       // writes in flight, oldest first
	held         []*raftpb.Message // writes that wait for the state file
	writing      bool              // the state file is being written
	fileErr      error             // why the last attempt to write the state file has failed
	fileIndex    uint64            // index of the state in the state file
	format       uint32            // of the state file, or of the one that is being written
	upgrades     upgrades
	confirmation confirmation
	encoder      encoder
	received     *meta.State // decoded from the leader's snapshot, until install takes it
}

// walRecord holds the index of the last entry in a record.
type walRecord struct {
	lsn  journal.LSN
	last uint64
}

// walWrite is a MsgStorageAppend in flight. Its responses are sent when it and all earlier writes are
// durable.
type walWrite struct {
	m       *raftpb.Message
	state   *meta.State // of its snapshot, if it has one
	lsn     journal.LSN // of its first record
	trim    uint64      // the log up to this index is trimmed once the write is durable
	durable bool
	began   time.Duration
}

// Sizes of the log, in bytes. Raft limits the size of the entries that are not applied yet. Applied entries
// are trimmed when the log is half full.
const (
	walSegment     = 1 << 20
	walCapacity    = 16 << 20
	walRecordBytes = 256 << 10 // limit for the entries of one record, unless a single entry is larger
)

var walUUID = func() [16]byte {
	sum := sha256.Sum256([]byte("petal raft log"))
	return [16]byte(sum[:])
}()

// load opens or creates the directory, and restores raft's state from it.
func (g *Group) load() (err error) {
	c := &g.cfg
	if err := c.FS.MkdirAll(c.Dir); err != nil {
		return err
	}
	if err := c.FS.SyncDir(path.Dir(c.Dir)); err != nil {
		return err
	}
	if g.lock, err = c.FS.Lock(path.Join(c.Dir, "lock")); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			if g.log != nil {
				g.log.Close()
			}
			g.lock.Close()
		}
	}()
	rec, err := g.openLog()
	if err != nil {
		return err
	}
	s, format, err := readStateFile(c.FS, c.Dir)
	if err != nil {
		return err
	}
	if err := g.replay(s, format, rec); err != nil {
		return err
	}
	return g.refuseIfRestored()
}

// openLog opens the journal. It creates one only if there is no state file either.
func (g *Group) openLog() (*journal.Recovery, error) {
	opt := journal.Options{FS: g.cfg.FS, Dir: path.Join(g.cfg.Dir, "raft"), UUID: walUUID,
		Segment: g.cfg.segment, Capacity: g.cfg.capacity, Manual: g.cfg.Manual}
	log, rec, err := journal.Open(opt)
	if errors.Is(err, fs.ErrNotExist) {
		if _, serr := g.cfg.FS.Stat(path.Join(g.cfg.Dir, stateFileName)); serr == nil {
			return nil, fmt.Errorf("%w: the state file exists, but the log in %s is missing", meta.ErrCorrupt, opt.Dir)
		} else if !errors.Is(serr, fs.ErrNotExist) {
			return nil, serr
		}
		opt.Create = true
		log, rec, err = journal.Open(opt)
	}
	if err != nil {
		return nil, fmt.Errorf("cluster log: %w", err)
	}
	g.log = log
	if len(rec.Rotten) > 0 {
		return nil, fmt.Errorf("%w: the records %v of the log are corrupt or missing in %s", meta.ErrCorrupt, rec.Rotten, strings.Join(rec.Where, ", "))
	}
	return rec, g.cfg.FS.SyncDir(g.cfg.Dir) // makes the name of the journal's directory durable
}

// replay starts raft from the stored state and the log. It also gives this process a new session number (see
// meta.Session), and makes that number durable before the process proposes anything.
func (g *Group) replay(s *meta.State, format uint32, rec *journal.Recovery) error {
	r := replayed{term: s.Term(), index: s.Index(), hard: &metapb.Hard{}}
	err := g.log.Replay(0, func(e journal.Entry) error {
		var m metapb.Record
		if err := proto.Unmarshal(e.Head, &m); err != nil {
			return fmt.Errorf("%w: log record %d: %v", meta.ErrCorrupt, e.LSN, err)
		}
		return r.add(e.LSN, &m)
	})
	if err != nil {
		return err
	}
	if err := r.fit(); err != nil {
		return err
	}
	g.wal = wal{hard: r.hard, session: r.session + 1, records: r.records, fileIndex: s.Index(), format: format, upgrades: upgrades{}}
	g.wal.upgrades.logged(s, r.entries)
	if err := g.appendAndWait(&metapb.Record{Hard: hardOf(g.wal.hard), Session: g.wal.session}); err != nil {
		return fmt.Errorf("cluster log: %w", err)
	}
	if n := len(r.entries); n > 0 && g.cfg.survivor {
		g.wal.hard.Commit = r.entries[n-1].GetIndex()
	}
	return g.start(s, r.entries)
}

// replayed reconstructs the log after the snapshot from the records of the journal.
type replayed struct {
	term, index uint64 // of the state file
	hard        *metapb.Hard
	session     uint64
	entries     []*raftpb.Entry // consecutive
	records     []walRecord
}

func (r *replayed) add(lsn journal.LSN, m *metapb.Record) error {
	if at := m.Snapshot.GetIndex(); at > r.index {
		return r.older(at + 1)
	}
	if m.Hard != nil {
		r.hard = m.Hard
	}
	r.session = max(r.session, m.Session)
	// Discard the entries replayed so far if a snapshot has replaced them. The snapshot's mark normally shows that,
	// but a crash may have prevented the mark from being written. In that case the evidence comes from the process
	// that started after the crash: it has recorded a commit index that covers the snapshot, and has continued the log
	// after the snapshot.
	if m.Snapshot.GetReset_() || m.Hard.GetCommit() >= r.index && r.disagrees() {
		r.entries, r.records = nil, nil
	}
	for _, e := range m.Entries {
		switch n := len(r.entries); {
		case n == 0:
		case e.Index < r.entries[0].GetIndex(), e.Index > r.entries[n-1].GetIndex()+1: // fit checks that the snapshot covers the gap
			r.entries = nil
		default:
			r.entries = r.entries[:e.Index-r.entries[0].GetIndex()]
		}
		r.entries = append(r.entries, &raftpb.Entry{Term: new(e.Term), Index: new(e.Index), Type: raftpb.EntryType(e.Type).Enum(), Data: e.Data})
	}
	if n := len(m.Entries); n > 0 {
		r.records = append(r.records, walRecord{lsn, m.Entries[n-1].Index})
	}
	return nil
}

// disagrees reports whether the log's entry at the snapshot's index has a different term than the snapshot.
// In that case no later entry of the log was committed either.
func (r *replayed) disagrees() bool {
	if len(r.entries) == 0 || r.index < r.entries[0].GetIndex() {
		return false
	}
	i := r.index - r.entries[0].GetIndex()
	return i < uint64(len(r.entries)) && r.entries[i].GetTerm() != r.term
}

func (r *replayed) older(next uint64) error {
	return fmt.Errorf("%w: the log of the cluster state begins at change %d, but the file %s ends at change %d; that file is missing or is an old copy",
		meta.ErrCorrupt, next, stateFileName, r.index)
}

// fit reduces the log to the entries that follow the snapshot. It discards the whole log if the log conflicts
// with the snapshot or ends before it. That happens if the snapshot came from the leader and the node crashed
// before it wrote the snapshot's mark.
func (r *replayed) fit() error {
	if r.disagrees() {
		r.entries, r.records = nil, nil
	}
	if n := uint64(len(r.entries)); n > 0 {
		first := r.entries[0].GetIndex()
		if first > r.index+1 {
			return r.older(first)
		}
		r.entries = r.entries[min(r.index+1-first, n):]
	}
	last, term := r.index, r.term
	if n := len(r.entries); n > 0 {
		last, term = r.entries[n-1].GetIndex(), r.entries[n-1].GetTerm()
	}
	r.hard.Commit = min(max(r.hard.Commit, r.index), last)
	if term > r.hard.Term {
		r.hard.Term, r.hard.Vote = term, 0
	}
	return nil
}

// start creates the raft instance from a state and the entries after it.
func (g *Group) start(s *meta.State, entries []*raftpb.Entry) error {
	g.storage = &storage{MemoryStorage: raft.NewMemoryStorage(), group: g}
	if s.Index() > 0 {
		if err := g.storage.ApplySnapshot(&raftpb.Snapshot{Metadata: metadata(s)}); err != nil {
			return err
		}
	}
	h := g.wal.hard
	if h.Term > 0 {
		g.storage.SetHardState(&raftpb.HardState{Term: new(h.Term), Vote: new(h.Vote), Commit: new(h.Commit)})
	}
	if err := g.storage.Append(entries); err != nil {
		return err
	}
	t := &g.cfg.Times
	var err error
	g.rn, err = raft.NewRawNode(&raft.Config{
		ID: uint64(g.cfg.Self), Storage: g.storage, Applied: s.Index(),
		ElectionTick: int(t.Election / t.Tick), HeartbeatTick: int(t.Heartbeat / t.Tick),
		PreVote: true, CheckQuorum: true, AsyncStorageWrites: true, StepDownOnRemoval: true,
		// Followers forward proposals themselves (propose.go), so that the leader can check them first.
		DisableProposalForwarding: true,
		MaxSizePerMsg:             maxAppend, MaxInflightMsgs: 64, MaxInflightBytes: 4 * maxAppend, MaxUncommittedEntriesSize: 4 << 20,
		MaxCommittedSizePerReady: 4 << 20,
		Logger:                   raftLogger{g.cfg.Log},
	})
	if err != nil {
		return err
	}
	g.view, g.lastNotified = s, s
	g.followScale()
	g.state.Store(s)
	return nil
}

// restart stores a state that this node has created, discards the log, and starts raft from that state.
func (g *Group) restart(s *meta.State) error {
	g.wal.format = g.formatWith(s, nil)
	if err := writeStateFile(g.cfg.FS, g.cfg.Dir, s, g.wal.format); err != nil {
		return fmt.Errorf("writing the cluster state: %w", err)
	}
	g.wal.hard = &metapb.Hard{Term: s.Term(), Commit: s.Index()}
	g.wal.fileIndex = s.Index()
	mark := &metapb.Mark{Term: s.Term(), Index: s.Index(), Reset_: true}
	if err := g.appendAndWait(&metapb.Record{Hard: hardOf(g.wal.hard), Snapshot: mark, Session: g.wal.session}); err != nil {
		return err
	}
	return g.start(s, nil)
}

// maxAppend is the maximum size of a raft message with more than one entry, in bytes.
const maxAppend = 256 << 10

// storage is raft's log in memory. It creates snapshots on demand.
type storage struct {
	*raft.MemoryStorage
	group *Group
}

func metadata(s *meta.State) *raftpb.SnapshotMetadata {
	return &raftpb.SnapshotMetadata{Index: new(s.Index()), Term: new(s.Term()), ConfState: raftConf(s.Conf())}
}

func raftConf(c layout.Conf) *raftpb.ConfState {
	return &raftpb.ConfState{Voters: convert[uint64](c.Voters), Learners: convert[uint64](c.Learners),
		VotersOutgoing: convert[uint64](c.Outgoing), LearnersNext: convert[uint64](c.LearnersNext), AutoLeave: new(c.AutoLeave)}
}

func confOfRaft(c *raftpb.ConfState) layout.Conf {
	return layout.Conf{Voters: convert[placement.NodeID](c.GetVoters()), Learners: convert[placement.NodeID](c.GetLearners()),
		Outgoing: convert[placement.NodeID](c.GetVotersOutgoing()), LearnersNext: convert[placement.NodeID](c.GetLearnersNext()), AutoLeave: c.GetAutoLeave()}
}

func hardOf(h *metapb.Hard) *metapb.Hard {
	return &metapb.Hard{Term: h.Term, Vote: h.Vote, Commit: h.Commit}
}

// appendAndWait appends a record and waits until it is durable. Nothing else may use the group meanwhile.
func (g *Group) appendAndWait(m *metapb.Record) error {
	head, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	g.log.Append(&journal.Record{Head: head, Done: func(_ *journal.Record, err error) { done <- err }})
	for len(done) == 0 {
		if g.cfg.Manual && g.log.Commit() {
			continue
		}
		if err := g.log.NoSpace(); err != nil {
			return err
		}
		extended := g.log.Extend() // an earlier process may have left the log full
		if g.cfg.Manual && !extended {
			return errors.New("the log has no room for a record")
		} else if g.cfg.Manual {
			continue
		}
		tick := make(chan struct{})
		timer := g.cfg.Clock.AfterFunc(g.cfg.Times.Tick, func() { close(tick) })
		select {
		case err := <-done:
			timer.Stop()
			return err
		case <-tick:
		}
	}
	return <-done
}
