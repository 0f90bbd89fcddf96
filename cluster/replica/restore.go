package replica

import (
	"cmp"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/link"
	"petal/placement"
)

// takeRecovery loads the results of a brick's recovery: the recently committed records (R11, R12), and the
// records in doubt of each link.
func (s *Server) takeRecovery(st *store, rec *brick.Recovery) {
	if rec == nil {
		return
	}
	st.history.restore(rec.Recent)
	for _, x := range rec.Done {
		st.history.addKnownOp(x.Op, s.now())
	}
	st.inDoubt = map[placement.LinkID][]*brick.Record{}
	for _, r := range rec.Prepared {
		st.inDoubt[r.Link] = append(st.inDoubt[r.Link], r)
	}
}

// restore loads the last committed stamp and the records in doubt of each bucket into a new state machine.
func (l *linkMember) restore(inDoubt []*brick.Record) {
	prepared := map[placement.Bucket][]*brick.Record{}
	buckets := map[placement.Bucket]placement.Stamp{}
	for _, r := range inDoubt {
		prepared[r.Bucket] = append(prepared[r.Bucket], r)
		buckets[r.Bucket] = placement.Stamp{}
	}
	l.store.BucketProgress(l.id, func(b placement.Bucket, x brick.Progress) {
		buckets[b] = x.Committed
		l.store.history.setFloorIfNew(l.id.GMap, b, x.Committed)
	})
	for _, b := range sortedKeys(buckets) {
		l.restoreBucket(b, buckets[b], prepared[b])
	}
}

func sortedKeys(m map[placement.Bucket]placement.Stamp) []placement.Bucket {
	keys := make([]placement.Bucket, 0, len(m))
	for b := range m {
		keys = append(keys, b)
	}
	slices.Sort(keys)
	return keys
}

// restoreBucket loads one bucket into the state machine. If a record is absent from the sequence of stamps,
// the records after it were never acknowledged, and are abandoned.
func (l *linkMember) restoreBucket(b placement.Bucket, committed placement.Stamp, prepared []*brick.Record) {
	slices.SortFunc(prepared, func(a, b *brick.Record) int {
		return cmp.Or(cmp.Compare(a.Ver, b.Ver), cmp.Compare(a.Seq, b.Seq))
	})
	tasks := make([]*task, len(prepared))
	records := make([]link.Record, len(prepared))
	for i, r := range prepared {
		t := l.s.newTask()
		t.l, t.bucket, t.rec = l, b, r
		t.users.Store(1)
		t.ref = l.addTask(t)
		tasks[i], records[i] = t, t.record()
	}
	kept := l.m.Restore(b, committed, records)
	for i := len(prepared) - 1; i >= kept; i-- {
		t := l.removeTask(tasks[i].ref)
		l.store.Abandon(t.rec, func(error) { t.recycle() })
	}
}
