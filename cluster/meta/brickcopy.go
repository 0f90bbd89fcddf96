package meta

import (
	"cmp"
	"encoding/binary"
	"fmt"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
)

// Every brick keeps a copy of the cluster state (docs/internals/storage.md). The copy consists of the whole
// state at some moment, followed by the changes since then. These parts are encoded as follows:
//
//	the whole state   release u32, then a Snapshot message
//	changes           release u32, then a Record message with consecutive entries of the log
//
// The release is little-endian, and names the oldest release that can read the part. Secrets are encrypted in
// the copy, as they are everywhere in the state. The copy does not contain the key.

// EncodeCopy returns the whole state for a brick's copy.
func (s *State) EncodeCopy() ([]byte, error) {
	msg, err := s.Marshal()
	return append(binary.LittleEndian.AppendUint32(nil, s.Release()), msg...), err
}

// EncodeChanges encodes consecutive log entries for a brick's copy of the state. s must be the state after
// the last of the entries. The result is nil if they cannot be encoded.
func (s *State) EncodeChanges(entries []*metapb.LogEntry) []byte {
	data, err := proto.MarshalOptions{}.MarshalAppend(binary.LittleEndian.AppendUint32(nil, s.Release()), &metapb.Record{Entries: entries})
	if err != nil {
		return nil
	}
	return data
}

// DecodeCopy returns the state that results from the parts of a brick's copy. The error is
// ErrCorrupt or ErrNewer.
func DecodeCopy(whole []byte, changes [][]byte) (*State, error) {
	msg, err := messageOfPart(whole)
	if err != nil {
		return nil, err
	}
	s, err := Unmarshal(msg)
	if err != nil {
		return nil, err
	}
	for _, part := range changes {
		if msg, err = messageOfPart(part); err != nil {
			return nil, err
		}
		var r metapb.Record
		if err := proto.Unmarshal(msg, &r); err != nil {
			return nil, fmt.Errorf("%w: %v", ErrCorrupt, err)
		}
		for _, e := range r.Entries {
			if e.Index != s.index+1 {
				return nil, fmt.Errorf("%w: entry %d follows entry %d", ErrCorrupt, e.Index, s.index)
			}
			s, _, _ = s.ApplyEntry(e.Term, e.Index, e.Data) // a refused command is part of the log, too
		}
	}
	return s, nil
}

func messageOfPart(part []byte) ([]byte, error) {
	if len(part) < 4 {
		return nil, fmt.Errorf("%w: a part of the brick's copy is too short (%d bytes)", ErrCorrupt, len(part))
	}
	if release := binary.LittleEndian.Uint32(part); release > change.Release {
		return nil, fmt.Errorf("%w: it needs petal %s, but this node runs petal %s", ErrNewer, change.Version(release), change.Version(change.Release))
	}
	return part[4:], nil
}

// CheckNotOlder compares s with the copy of the state that a brick holds. It returns an error of kind ErrOld if s lacks
// a change that the copy has. Comparing log indexes is not enough: nodes that were restored from a backup keep electing
// leaders, and each election raises their index. CheckNotOlder therefore also compares everything that determines the
// location of data.
func (s *State) CheckNotOlder(copied *State) error {
	for i, r := range s.recovered {
		switch {
		case copied.index <= r.Index || copied.index >= r.Index+leapIndex:
		case i < len(s.recovered)-1:
			return nil // a later recovery has discarded the entries that only the brick has
		default:
			return conflictError(r, copied)
		}
	}
	if s.index < copied.index {
		return layout.OlderThanBricks(fmt.Sprintf("it ends at change %d, but a brick has recorded change %d", s.index, copied.index))
	}
	if missed := cmp.Or(s.MissedDiskChange(&copied.Catalog), s.MissedLayoutChange(&copied.Layout)); missed != "" {
		return layout.OlderThanBricks(missed)
	}
	return nil
}
