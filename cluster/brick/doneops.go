package brick

import (
	"encoding/binary"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// DoneOp identifies an operation that took effect at a link.
type DoneOp struct {
	Link LinkID
	Op   OpID
}

// doneOps remembers the operations of recently destaged records. A coordinator may resend an operation for
// several seconds (R12, R13), and the operation must be recognized even if all members have crashed in the
// meantime. By then its record may have been trimmed from the journal. Each map flush therefore stores the
// list before the journal is trimmed:
//
//	"mdone-ops" -> array of { gmap u32, position u32, coordinator u32, incarnation u32, number u64 }, little-endian
//
// Only the destager uses doneOps.
type doneOps struct {
	list  []destagedOp         // oldest first
	saved bool                 // the map has a stored list
	keep  func() time.Duration // Options.DoneFor
}

type destagedOp struct {
	DoneOp
	at int64 // when it was destaged, in nanoseconds of Options.Now
}

const (
	// doneOpsFor is how long an operation is remembered so that a retry is recognized. If Options.DoneFor returns
	// a longer time, that time applies instead.
	doneOpsFor  = 10 * time.Second
	doneOpsMax  = 1 << 18
	doneOpBytes = 24
)

var keyDoneOps = []byte("mdone-ops")

// add remembers the operations of records that have been destaged.
func (d *doneOps) add(done []*pendingRecord, now int64) {
	for _, p := range done {
		if p.typ.ordered() && p.op.Number != 0 && p.progress != nil {
			d.list = append(d.list, destagedOp{DoneOp{p.progress.link, p.op}, now})
		}
	}
	d.forget(now)
}

func (d *doneOps) forget(now int64) {
	n := max(0, len(d.list)-doneOpsMax)
	keep := doneOpsFor
	if d.keep != nil {
		keep = max(keep, d.keep())
	}
	for n < len(d.list) && now-d.list[n].at > keep.Nanoseconds() {
		n++
	}
	d.list = d.list[n:]
}

// save writes the list into a batch.
func (d *doneOps) save(batch *pebble.Batch, now int64) error {
	d.forget(now)
	if len(d.list) == 0 {
		if !d.saved {
			return nil
		}
		d.saved = false
		return batch.Delete(keyDoneOps, nil)
	}
	d.saved = true
	le, v := binary.LittleEndian, make([]byte, 0, doneOpBytes*len(d.list))
	for i := range d.list {
		x := &d.list[i]
		v = le.AppendUint32(le.AppendUint32(v, x.Link.GMap), x.Link.Position)
		v = le.AppendUint32(le.AppendUint32(v, x.Op.Coordinator), x.Op.Incarnation)
		v = le.AppendUint64(v, x.Op.Number)
	}
	return batch.Set(keyDoneOps, v, nil)
}

// load reads the stored list. The age of the operations is not stored, so they are treated as new.
func (d *doneOps) load(m *pmap, now int64) (ops []DoneOp, err error) {
	err = m.scanRaw(keyDoneOps, append(keyDoneOps[:len(keyDoneOps):len(keyDoneOps)], 0), func(_, v []byte) error {
		if len(v)%doneOpBytes != 0 || len(v) > doneOpBytes*doneOpsMax {
			return corrupt("map", "has a list of operations with an invalid length of %d bytes", len(v))
		}
		for le := binary.LittleEndian; len(v) > 0; v = v[doneOpBytes:] {
			link := LinkID{GMap: le.Uint32(v), Position: le.Uint32(v[4:])}
			x := DoneOp{link, OpID{Coordinator: le.Uint32(v[8:]), Incarnation: le.Uint32(v[12:]), Number: le.Uint64(v[16:])}}
			ops = append(ops, x)
			d.list = append(d.list, destagedOp{x, now})
		}
		return nil
	})
	d.saved = len(ops) > 0
	return ops, err
}
