package consensus

import (
	"fmt"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
	"petal/journal"
)

// persist makes a MsgStorageAppend durable, in order. If a message requires a change of the state file, that
// message and all later ones wait until the file is written.
func (g *Group) persist(m *raftpb.Message) {
	if len(g.wal.held) > 0 {
		g.wal.held = append(g.wal.held, m)
		return
	}
	format := g.formatWith(g.storedState(), m.GetEntries())
	switch {
	case m.GetSnapshot() == nil && format == g.wal.format:
		g.write(&walWrite{m: m}, nil)
	case g.wal.writing:
		g.wal.held = append(g.wal.held, m)
	case m.GetSnapshot() != nil:
		g.install(m)
	default:
		g.wal.held = append(g.wal.held, m)
		g.wal.format = format
		g.writeFile(g.view, func() error { return markStateFile(g.cfg.FS, g.cfg.Dir, format) }, g.persistHeld)
	}
}

func (g *Group) persistHeld() {
	held := g.wal.held
	g.wal.held = nil
	for _, m := range held {
		g.persist(m)
	}
}

// writeFile runs f outside the lock, and then calls done under the lock. f must write the state s to the
// state file. It is repeated until it succeeds; see unsaved.go.
func (g *Group) writeFile(s *meta.State, f func() error, done func()) {
	g.wal.writing = true
	g.aside(s, f, func(err error) {
		if err != nil {
			g.retryFile(err, func() { g.writeFile(s, f, done) })
			return
		}
		g.fileWritten()
		done()
	})
}

func (g *Group) replaceFile(s *meta.State, done func()) {
	format := g.wal.format
	g.writeFile(s, func() error { return writeStateFile(g.cfg.FS, g.cfg.Dir, s, format) }, func() {
		g.wal.fileIndex = s.Index()
		done()
	})
}

// install stores a snapshot from the leader: first the state file, then the mark in the log.
func (g *Group) install(m *raftpb.Message) {
	s := g.wal.received
	if g.wal.received = nil; s == nil || s.Index() != m.GetSnapshot().GetMetadata().GetIndex() {
		var err error
		if s, err = meta.Unmarshal(m.GetSnapshot().GetData()); err != nil { // this should not fail, because takeState has decoded the same data
			g.fail(err)
			return
		}
	}
	g.wal.held = append(g.wal.held, m)
	g.wal.format = g.formatWith(s, m.GetEntries())
	g.replaceFile(s, func() {
		g.wal.records = nil
		g.wal.held = g.wal.held[1:]
		g.write(&walWrite{m: m, state: s, trim: s.Index()}, &metapb.Mark{Term: s.Term(), Index: s.Index(), Reset_: true})
		g.persistHeld()
	})
}

// writeAge returns the age of the oldest log write in flight, or 0 if there is none.
func (g *Group) writeAge() time.Duration {
	if len(g.wal.queue) == 0 {
		return 0
	}
	return max(g.now()-g.wal.queue[0].began, 1)
}

// write appends the records of w to the journal.
func (g *Group) write(w *walWrite, mark *metapb.Mark) {
	w.began = g.now()
	g.wal.queue = append(g.wal.queue, w)
	records := g.recordsOf(w, mark)
	if len(records) == 0 {
		w.durable = true
		g.flushed()
		return
	}
	for i, m := range records {
		lsn := g.appendRecord(m, func() {
			if i == len(records)-1 {
				w.durable = true
				g.flushed()
			}
		})
		if g.failed != nil {
			return
		}
		if i == 0 {
			w.lsn = lsn
		}
		if n := len(m.Entries); n > 0 {
			g.wal.records = append(g.wal.records, walRecord{lsn, m.Entries[n-1].Index})
		}
	}
}

// appendRecord appends a record to the journal, and calls the function "durable" under the lock once the record is
// durable. If the record cannot be written, the group fails instead.
func (g *Group) appendRecord(m *metapb.Record, durable func()) journal.LSN {
	head, err := proto.Marshal(m)
	if err != nil || journal.RecordBytes(len(head), 0) > g.log.MaxRecord() || len(head) > journal.MaxHead {
		g.fail(fmt.Errorf("cluster log: cannot write a record of %d bytes: %v", len(head), err))
		return 0
	}
	rec := &journal.Record{Head: head, Done: func(_ *journal.Record, err error) {
		g.enterBriefly(func() {
			if err != nil {
				g.fail(fmt.Errorf("cluster log: %w", err))
				return
			}
			durable()
		})
	}}
	g.log.Append(rec)
	return rec.LSN
}

// recordsOf returns the records that w needs, which may be none. A change of the commit index alone needs no
// record, because raft can learn that index again after a restart.
func (g *Group) recordsOf(w *walWrite, mark *metapb.Mark) []*metapb.Record {
	m, h := w.m, g.wal.hard
	urgent := mark != nil
	if m.Term != nil || m.Vote != nil || m.Commit != nil {
		urgent = urgent || h.Term != m.GetTerm() || h.Vote != m.GetVote()
		h.Term, h.Vote, h.Commit = m.GetTerm(), m.GetVote(), max(h.Commit, m.GetCommit())
	}
	if mark != nil {
		h.Commit = max(h.Commit, mark.Index)
	}
	if !urgent && len(m.GetEntries()) == 0 {
		return nil
	}
	rec := &metapb.Record{Hard: hardOf(h), Snapshot: mark}
	if mark != nil {
		rec.Session = max(g.wal.session, g.wal.renewing) // the trim may drop the earlier records that hold the session number
	}
	out, size := []*metapb.Record{rec}, 0
	for _, e := range m.GetEntries() {
		if size > 0 && size+len(e.GetData()) > walRecordBytes {
			rec, size = &metapb.Record{}, 0
			out = append(out, rec)
		}
		rec.Entries = append(rec.Entries, &metapb.LogEntry{Term: e.GetTerm(), Index: e.GetIndex(), Type: uint32(e.GetType()), Data: e.GetData()})
		size += len(e.GetData()) + 32
	}
	return out
}

// flushed reports the durable writes to raft, which then sends the responses that depend on them.
func (g *Group) flushed() {
	for len(g.wal.queue) > 0 && g.wal.queue[0].durable && g.failed == nil {
		w := g.wal.queue[0]
		g.wal.queue = g.wal.queue[1:]
		if w.state != nil {
			if err := g.storage.ApplySnapshot(&raftpb.Snapshot{Metadata: metadata(w.state)}); err != nil {
				g.fail(fmt.Errorf("installing the cluster state at entry %d: %w", w.state.Index(), err))
				return
			}
			g.adoptState(w.state)
		}
		if err := g.storage.Append(w.m.GetEntries()); err != nil {
			g.fail(err)
			return
		}
		if w.trim > 0 {
			g.trim(w)
		}
		for _, r := range w.m.GetResponses() {
			g.dispatch(r)
		}
	}
	g.compact()
}

// These limit the applied entries that stay in memory for followers that lag.
const (
	keepEntries = 512
	keepBytes   = 4 << 20
)

// keepFrom returns the first entry to keep in memory when the log is trimmed up to index, or 0 to keep all.
func (g *Group) keepFrom(index uint64) uint64 {
	first, err := g.storage.FirstIndex()
	if err != nil || index < first {
		return 0
	}
	entries, err := g.storage.Entries(first, index+1, math.MaxUint64)
	if err != nil {
		return 0
	}
	keep, bytes := index+1, 0
	for _, e := range slices.Backward(entries) {
		if bytes += len(e.GetData()); bytes > keepBytes || index+1-keep >= keepEntries {
			break
		}
		keep = e.GetIndex()
	}
	return keep
}

// compact writes the state file and trims the log when the log is half full.
func (g *Group) compact() {
	used, capacity := g.log.Fill()
	s := g.view
	if g.cfg.survivor || used < capacity/2 || g.wal.writing || len(g.wal.held) > 0 || s.Index() <= g.wal.fileIndex {
		return
	}
	g.replaceFile(s, func() {
		g.write(&walWrite{m: &raftpb.Message{}, trim: s.Index()}, &metapb.Mark{Term: s.Term(), Index: s.Index()})
		g.persistHeld()
	})
}

// trim drops the part of the log that a snapshot covers. It may be called only after the record with the
// snapshot's mark is durable. The reason is that this record repeats raft's term and vote. Their earlier copies are
// lost as soon as a trimmed segment is overwritten.
func (g *Group) trim(w *walWrite) {
	g.wal.encoder.ready, g.wal.received = nil, nil // free these if they were never used, because they can be large
	if keep := g.keepFrom(w.trim); keep > 0 {
		g.storage.Compact(keep - 1)
	}
	g.wal.records = slices.DeleteFunc(g.wal.records, func(r walRecord) bool { return r.last <= w.trim })
	lsn := w.lsn
	if len(g.wal.records) > 0 {
		lsn = min(lsn, g.wal.records[0].lsn)
	}
	g.log.Trim(lsn)
}
