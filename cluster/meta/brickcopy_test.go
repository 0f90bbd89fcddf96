package meta_test

import (
	"encoding/binary"
	"errors"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	. "petal/cluster/meta/metatest"
)

func TestCopyOfNewerRelease(t *testing.T) {
	whole, _ := ClusterOf(t, 1).EncodeCopy()
	if _, err := meta.DecodeCopy(whole, [][]byte{binary.LittleEndian.AppendUint32(nil, change.Release+1)}); !errors.Is(err, meta.ErrNewer) {
		t.Errorf("got %v, want ErrNewer", err)
	}
}

func FuzzDecodeCopy(f *testing.F) {
	s, _ := new(meta.State).Apply(InitCmd())
	whole, _ := s.EncodeCopy()
	f.Add(whole, []byte{change.Release, 0, 0, 0, 0x12, 2, 0x10, 1})
	f.Fuzz(func(t *testing.T, whole, changes []byte) {
		if _, err := meta.DecodeCopy(whole, [][]byte{changes}); err != nil && !errors.Is(err, meta.ErrCorrupt) && !errors.Is(err, meta.ErrNewer) {
			t.Error(err)
		}
	})
}
