package brick

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"petal/cluster/brick/defect"
	"petal/cluster/brick/pmap"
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
//	"mdone-ops"            -> array of { gmap u32, position u32, coordinator u32, incarnation u32, number u64 }, little-endian
//	"mdone-ops" number u64 -> the same; the number is big-endian
//
// The first key holds the newest doneOpsPerValue operations, and is the only one that petal 0.2 reads. If a brick
// receives more, the older ones overflow into values with numbered keys. Each of those is written only once.
//
// Only the destager uses doneOps.
type doneOps struct {
	list     []destagedOp         // oldest first; without those that have overflowed
	overflow []doneOverflow       // oldest first
	saved    bool                 // the map has a stored list
	keep     func() time.Duration // Options.DoneFor
}

// doneOverflow describes a value with a numbered key.
type doneOverflow struct {
	number uint64
	count  int   // operations in the value
	at     int64 // when the newest of them was destaged
}

func (o doneOverflow) key() []byte {
	return binary.BigEndian.AppendUint64(slices.Clip(keyDoneOps), o.number)
}

type destagedOp struct {
	DoneOp
	at int64 // when it was destaged, in nanoseconds of Options.Now
}

const (
	// doneOpsFor is how long an operation is remembered so that a retry is recognized. If Options.DoneFor returns
	// a longer time, that time applies instead.
	doneOpsFor      = 10 * time.Second
	doneOpsMax      = 1 << 21 // as many as a running node remembers (R12)
	doneOpsPerValue = 1 << 18
	doneOpBytes     = 24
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

// expired reports whether an operation that was destaged at the given time may be forgotten.
func (d *doneOps) expired(at, now int64) bool {
	age := time.Duration(now - at)
	return age > doneOpsFor && (d.keep == nil || age > d.keep())
}

func (d *doneOps) forget(now int64) {
	n := max(0, len(d.list)-doneOpsMax)
	for n < len(d.list) && d.expired(d.list[n].at, now) {
		n++
	}
	d.list = d.list[n:]
}

// save writes the list into a batch.
func (d *doneOps) save(batch *pebble.Batch, now int64) error {
	d.forget(now)
	if err := d.saveOverflow(batch, now); err != nil {
		return err
	}
	if len(d.list) == 0 {
		if !d.saved {
			return nil
		}
		d.saved = false
		return batch.Delete(keyDoneOps, nil)
	}
	d.saved = true
	return batch.Set(keyDoneOps, encodeDoneOps(d.list), nil)
}

// saveOverflow shortens the list until it fits in one value, and deletes the numbered values that are no longer needed.
func (d *doneOps) saveOverflow(batch *pebble.Batch, now int64) error {
	for len(d.list) > doneOpsPerValue {
		n := min(len(d.list)-doneOpsPerValue, doneOpsPerValue)
		o := doneOverflow{count: n, at: d.list[n-1].at}
		if len(d.overflow) > 0 {
			o.number = d.overflow[len(d.overflow)-1].number + 1
		}
		if err := batch.Set(o.key(), encodeDoneOps(d.list[:n]), nil); err != nil {
			return err
		}
		d.list, d.overflow = d.list[n:], append(d.overflow, o)
	}
	total := len(d.list)
	for _, o := range d.overflow {
		total += o.count
	}
	for ; len(d.overflow) > 0; d.overflow = d.overflow[1:] {
		oldest := d.overflow[0]
		if total -= oldest.count; total < doneOpsMax && !d.expired(oldest.at, now) {
			break
		}
		if err := batch.Delete(oldest.key(), nil); err != nil {
			return err
		}
	}
	return nil
}

func encodeDoneOps(list []destagedOp) []byte {
	le, v := binary.LittleEndian, make([]byte, 0, doneOpBytes*len(list))
	for i := range list {
		x := &list[i]
		v = le.AppendUint32(le.AppendUint32(v, x.Link.GMap), x.Link.Position)
		v = le.AppendUint32(le.AppendUint32(v, x.Op.Coordinator), x.Op.Incarnation)
		v = le.AppendUint64(v, x.Op.Number)
	}
	return v
}

// appendDoneOps decodes a value whose length is a multiple of doneOpBytes.
func appendDoneOps(ops []DoneOp, v []byte) []DoneOp {
	for le := binary.LittleEndian; len(v) > 0; v = v[doneOpBytes:] {
		link := LinkID{GMap: le.Uint32(v), Position: le.Uint32(v[4:])}
		ops = append(ops, DoneOp{link, OpID{Coordinator: le.Uint32(v[8:]), Incarnation: le.Uint32(v[12:]), Number: le.Uint64(v[16:])}})
	}
	return ops
}

// load returns the stored operations, oldest first. Their age is not stored, so they are treated as new.
func (d *doneOps) load(m *pmap.Map, now int64) (ops []DoneOp, err error) {
	var newest []DoneOp
	err = m.ScanRaw(keyDoneOps, keyAfter(keyDoneOps), func(k, v []byte) error {
		switch number := k[len(keyDoneOps):]; {
		case len(v)%doneOpBytes != 0 || len(v) > doneOpBytes*doneOpsPerValue || len(ops) > doneOpsMax+doneOpsPerValue:
			return defect.Corrupt("map", "has a list of operations with an invalid length of %d bytes", len(v))
		case len(number) == 0:
			newest = appendDoneOps(nil, v)
		case len(number) == 8:
			ops = appendDoneOps(ops, v)
			d.overflow = append(d.overflow, doneOverflow{binary.BigEndian.Uint64(number), len(v) / doneOpBytes, now})
		default:
			return defect.Corrupt("map key", "%x is malformed", k)
		}
		return nil
	})
	for _, x := range newest {
		d.list = append(d.list, destagedOp{x, now})
	}
	d.saved = len(newest) > 0
	return append(ops, newest...), err
}
