package replica

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/slab"
	"petal/cluster/times"
	"petal/placement"
	"petal/tools/testenv"
)

// gmapOf spreads the buckets of a test over two gmaps.
func gmapOf(b placement.Bucket) uint32 { return 1 + uint32(b)%2 }

// remembered is a simple model of a history that never drops records.
type remembered struct {
	all   []committedRecord
	floor map[placement.Bucket]placement.Stamp
}

func (r *remembered) since(b placement.Bucket, prev, last placement.Stamp) (out []placement.Stamp) {
	for _, p := range r.all {
		if p.bucket == b && prev.Before(p.stamp) && !last.Before(p.stamp) {
			out = append(out, p.stamp)
		}
	}
	return out
}

// TestHistoryAgainstModel checks R11: a history either returns all records between two stamps or reports that
// it has dropped some, and it retains the latest records.
func TestHistoryAgainstModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		var h history
		h.init(times.Default())
		twin := remembered{floor: map[placement.Bucket]placement.Stamp{}}
		const buckets = 3
		var last [buckets]placement.Stamp
		for b := range placement.Bucket(buckets) {
			last[b] = placement.Stamp{Ver: 1, Seq: uint64(rng.IntN(3))}
			h.setFloor(gmapOf(b), b, last[b]) // records that have left the journal
			twin.floor[b] = last[b]
		}
		known, lost := 0, 0
		for i := range 3000 {
			b := placement.Bucket(rng.IntN(buckets))
			if last[b].Seq++; rng.IntN(50) == 0 {
				last[b] = placement.Stamp{Ver: last[b].Ver + 1, Seq: 1}
			}
			r := brick.Record{Link: placement.LinkID{GMap: gmapOf(b)}, Bucket: b, Ver: last[b].Ver, Seq: last[b].Seq, Op: placement.OpID{Number: uint64(i + 1)}}
			h.add(&r, time.Hour)
			twin.all = append(twin.all, committedRecord{stamp: last[b], bucket: b, op: r.Op})
			if rng.IntN(4) == 0 && h.next-h.first > 200 {
				h.forget()
			}
			if i%7 != 0 {
				continue
			}
			from := max(0, len(twin.all)-rng.IntN(400)-1)
			prev := twin.all[from].stamp
			if rng.IntN(20) == 0 {
				prev = placement.Stamp{Ver: 1}
			}
			if last[b].Before(prev) {
				continue
			}
			var got []placement.Stamp
			want := twin.since(b, prev, last[b])
			switch ok := h.since(gmapOf(b), b, prev, last[b], func(p *committedRecord) { got = append(got, p.stamp) }); {
			case !ok && got != nil:
				t.Fatal("it has forgotten, and tells all the same")
			case !ok:
				lost++
			case prev.Before(twin.floor[b]) || !slices.Equal(got, want):
				t.Fatalf("bucket %d after %s: %v, want %v", b, prev, got, want)
			default:
				known++
			}
		}
		if known < 100 || lost < 10 {
			t.Fatalf("%d ranges known, %d forgotten: the test shows little", known, lost)
		}
	}
}

// TestHistoryOfALinkLeft checks R11: the history from before a node left a link is ignored when it joins the
// same link again.
func TestHistoryOfALinkLeft(t *testing.T) {
	var h history
	h.init(times.Default())
	add := func(b placement.Bucket, ver, seq uint64) {
		h.add(&brick.Record{Link: placement.LinkID{GMap: 1}, Bucket: b, Ver: ver, Seq: seq, Op: placement.OpID{Number: ver<<32 + seq}}, time.Hour)
	}
	for seq := range uint64(5) {
		add(1, 1, seq+1)
		add(2, 1, seq+1)
	}
	h.drop(1, func(b placement.Bucket) bool { return b == 1 })
	h.setFloor(1, 1, placement.Stamp{Ver: 1, Seq: 2})
	add(1, 3, 1)
	for b, want := range map[placement.Bucket]int{1: 1, 2: 3} {
		n := 0
		if ok := h.since(1, b, placement.Stamp{Ver: 1, Seq: 2}, placement.Stamp{Ver: 3, Seq: 1}, func(*committedRecord) { n++ }); !ok || n != want {
			t.Errorf("bucket %d: %d records, known: %t; want %d", b, n, ok, want)
		}
	}
	for range 8 { // records of the first membership
		h.forget()
	}
	if !h.since(1, 1, placement.Stamp{Ver: 1, Seq: 2}, placement.Stamp{Ver: 3, Seq: 1}, func(*committedRecord) {}) {
		t.Error("to forget what was before the link was left has cost what came after")
	}
}

// TestHistoryAcrossASyncPoint checks that a member that rejoined and then restarted knows that its history
// lacks the records of its absence.
func TestHistoryAcrossASyncPoint(t *testing.T) {
	testenv.PastLoss(t)
	open := func(d *brick.Disk) (*brick.Brick, *brick.Recovery) {
		o := brick.Options{Pool: slab.New(8 << 20), HoldPrepared: true, JournalBytes: 1 << 20, SegmentBytes: 128 << 10, CapacityBytes: 16 << 20}
		d.Use(&o)
		if _, err := brick.Peek(o.FS); err != nil {
			if err := brick.Create(o, brick.Identity{Brick: [16]byte{1}, Cluster: [16]byte{2}, Server: 1}); err != nil {
				t.Fatal(err)
			}
		}
		b, rec, err := brick.Open(o)
		if err != nil {
			t.Fatal(err)
		}
		return b, rec
	}
	d := brick.NewDisk(1 << 30)
	b, _ := open(d)
	id, key := placement.LinkID{GMap: 1}, placement.Key{Family: 1, Node: 1, Chunk: 1}
	bucket := placement.BucketOf(1, 1)
	at := func(seq uint64) placement.Stamp { return placement.Stamp{Ver: 1, Seq: seq} }
	write := func(seq uint64) {
		r := &brick.Record{Kind: brick.Zero, Key: key, Mask: 1, Link: id, Bucket: bucket, Ver: 1, Seq: seq,
			Done: func(r *brick.Record, _ error) { b.Commit(r) }}
		if err := b.Append(r); err != nil {
			t.Fatal(err)
		}
		for b.Step() {
		}
	}
	write(1)
	write(2)
	b.AddMissing(id, bucket, nil, at(7), func(error) {}) // only the other members received 3 to 7
	for seq := range uint64(3) {                         // each record marks the previous one as committed
		write(8 + seq)
	}
	next := d.Crash(1)
	b.Kill()
	b, rec := open(next)
	defer b.Kill()
	var h history
	h.init(times.Default())
	h.restore(rec.Recent)
	if h.since(1, bucket, at(4), at(9), func(*committedRecord) {}) {
		t.Error("it is said to know the records after 4")
	}
	if n := 0; !h.since(1, bucket, at(8), at(9), func(*committedRecord) { n++ }) || n != 1 {
		t.Errorf("after 8 it knows %d", n)
	}
}

// TestHistoryKeepsRecentOps checks R12: operations are remembered for 10 s, up to historyLimit, and older
// ones only up to historyMax.
func TestHistoryKeepsRecentOps(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	id := func(i int) placement.OpID { return placement.OpID{Coordinator: 1, Number: uint64(i)} }
	fill := func(n int, between time.Duration) *history {
		h := &history{}
		h.init(times.Default())
		for i := range n {
			h.add(&brick.Record{Bucket: 1, Ver: 1, Seq: uint64(i + 1), Op: id(i)}, time.Hour+time.Duration(i)*between)
		}
		return h
	}
	if h := fill(historyMax+1000, keepOpsFor/(historyMax+2000)); !h.tookEffect(id(0)) || !h.tookEffect(id(historyMax)) {
		t.Error("an operation of the last 10 s is forgotten")
	}
	if h := fill(5*300_000, time.Second/300_000); h.first != 0 {
		t.Error("at the highest rate of destage, an operation that may come again is forgotten")
	}
	if h := fill(historyMax-1, time.Second); !h.tookEffect(id(0)) {
		t.Error("an operation is forgotten for which there was room")
	}
	if h := fill(historyMax+1, time.Second); h.next-h.first > historyMax || h.tookEffect(id(0)) || !h.tookEffect(id(historyMax)) {
		t.Errorf("%d are kept, though they are old", h.next-h.first)
	}
	slow := &history{} // a cluster whose commands live for 20 s
	slow.init(times.Default().Scale(5))
	for i := range historyMax + 1 {
		slow.add(&brick.Record{Bucket: 1, Ver: 1, Seq: uint64(i + 1), Op: id(i)}, time.Hour+time.Duration(i)*25*time.Second/historyMax)
	}
	if !slow.tookEffect(id(0)) {
		t.Error("an operation that may come again is forgotten")
	}
	h := &history{}
	h.init(times.Default())
	h.addKnownOp(id(1), time.Hour)
	for i := range historyMax {
		h.addKnownOp(id(2+i), time.Hour+keepOpsFor-1)
	}
	if !h.tookEffect(id(1)) {
		t.Error("an operation reported by another head is forgotten before 10 s are over")
	}
	if !h.tookEffect(id(1 + historyMax)) {
		t.Error("an operation reported by another head is not remembered after historyMax others")
	}
	if h.addKnownOp(id(0), 2*time.Hour); len(h.knownOps) != 1 {
		t.Errorf("%d operations are remembered, though all but one have expired", len(h.knownOps))
	}
}
