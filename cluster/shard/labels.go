package shard

import (
	"encoding/binary"
	"slices"

	"petal/cluster/brick"
	"petal/cluster/wire"
	"petal/placement"
)

// Label records which blocks of a disk a stripe holds. Each holder of a shard keeps the stripe's label, so that the seals
// can be restored if all members of the link are lost (docs/internals/protocol.md, Labels). A label is sent field by field,
// little-endian.
type Label struct {
	Seal   placement.Seal
	Epoch  placement.Epoch
	First  placement.Chunk   // the chunk of data shard 0
	Blocks [8]placement.Mask // by data shard; the other blocks of a shard are padding or no longer in use
}

// Includes reports whether l names the same epoch as o and includes all blocks of o.
func (l *Label) Includes(o *Label) bool {
	for i, m := range o.Blocks {
		if m&^l.Blocks[i] != 0 {
			return false
		}
	}
	return l.Epoch == o.Epoch
}

// labelWords selects the checksum fields of a map entry that hold a label.
const labelWords placement.Mask = 1<<7 - 1

// entry returns the label in its on-disk format, which reuses the format of sealed blocks. The result is a map
// entry without data, in which the first seven blocks have the stripe's seal. The checksum fields of these blocks
// hold no checksums. The first field holds the epoch, and the next two hold the low and the high half of First.
// Each of the last four holds two elements of Blocks.
func (l *Label) entry() *placement.Seals {
	words := []uint32{uint32(l.Epoch), uint32(l.First), uint32(l.First >> 32)}
	for pair := range slices.Chunk(l.Blocks[:], 2) {
		words = append(words, uint32(pair[0])|uint32(pair[1])<<16)
	}
	s := new(placement.Seals)
	for i, word := range words {
		s.Set(i, l.Seal, word)
	}
	return s
}

// labelOf is the inverse of Label.entry.
func labelOf(s *placement.Seals) Label {
	l := Label{Seal: s.Seal[0], Epoch: placement.Epoch(s.Sum[0]), First: placement.Chunk(s.Sum[1]) | placement.Chunk(s.Sum[2])<<32}
	for i := range l.Blocks {
		l.Blocks[i] = placement.Mask(s.Sum[3+i/2] >> (i % 2 * 16))
	}
	return l
}

func appendLabels(b []byte, labels []Label) []byte {
	b, _ = binary.Append(b, binary.LittleEndian, labels) // cannot fail: Label has a fixed size
	return b
}

// parseLabels decodes up to ListMax labels. It returns false unless each names a stripe and an epoch.
func parseLabels(b []byte) ([]Label, bool) {
	size := binary.Size(Label{})
	if len(b)%size != 0 || len(b) > ListMax*size {
		return nil, false
	}
	labels := make([]Label, len(b)/size)
	_, err := binary.Decode(b, binary.LittleEndian, labels)
	return labels, err == nil && !slices.ContainsFunc(labels, func(l Label) bool {
		return l.Seal.Ver() == 0 || uint8(l.Seal) == 0 || l.Epoch == 0 || l.First > brick.NoChunk-placement.Chunk(len(l.Blocks))
	})
}

// PutLabels stores 1 to ListMax labels on a holder, and replaces its labels of the same stripes. OK means that they are
// durable. Labels need no free extents, so a full brick accepts them.
func (l Link) PutLabels(h Holder, f placement.Family, labels []Label, done func(wire.Status)) {
	l.callWith(h.Brick, codePutLabels, l.Key(f, 0, h.Place), &call{done: statusTo(done)}, func(b []byte) []byte { return appendLabels(b, labels) })
}

// Labels returns a holder's next labels of a family, in the order of their keys. The list starts after the label
// of the given seal, or at the beginning if the seal is 0. If the list has ListMax entries, the holder may have
// more labels.
func (l Link) Labels(h Holder, f placement.Family, after placement.Seal, done func([]Label, wire.Status)) {
	l.call(h.Brick, codeLabels, l.Key(f, after, h.Place).Label(), nil, &call{done: func(st wire.Status, body []byte) {
		labels, ok := parseLabels(body)
		if !ok {
			st = wire.Damaged
		}
		done(labels, st)
	}})
}

// putLabels handles Link.PutLabels.
func (h *holder) putLabels(from placement.NodeID, m *wire.Message) {
	r := new(request)
	r.init(h, from, m, m.Key)
	labels, ok := parseLabels(m.Body)
	if !ok || len(labels) == 0 || !r.ofPlace(m.Key) {
		r.reply(wire.Invalid, nil)
		return
	}
	records := make([]*brick.Record, len(labels))
	for n, l := range labels {
		key := placement.ShardKey(0, r.link.Position, l.Seal, r.i, 0).Label()
		key.Family = m.Key.Family
		records[n] = &brick.Record{Kind: brick.Seal, Key: key, Mask: labelWords, Seals: l.entry()}
	}
	r.write(m, records)
}

// listLabels handles Link.Labels.
func (r *request) listLabels() {
	labels, err := ListLabels(r.b, r.key)
	if err != nil {
		r.end(err)
		return
	}
	r.reply(wire.OK, appendLabels(nil, labels))
}

// ListLabels returns up to ListMax labels of one place on a local brick. They follow the label with the given key, which
// has the seal 0 for the beginning of the place. ListLabels may wait for the drive.
func ListLabels(b *brick.Brick, key placement.Key) (labels []Label, err error) {
	after := key
	if after.Node == 0 {
		after = placement.Key{}
	}
	for more := true; more && len(labels) < ListMax; {
		most := ListMax - len(labels)
		list, err := b.List(key.Family, shardsOf(key.Label().Chunk), after, most)
		if err != nil {
			return nil, err
		}
		for i := range list {
			if after = list[i].Key; list[i].Seals.Mask == labelWords { // otherwise its deletion is not destaged yet
				labels = append(labels, labelOf(&list[i].Seals))
			}
		}
		more = len(list) == most
	}
	return labels, nil
}
