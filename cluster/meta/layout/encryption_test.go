package layout_test

import (
	"slices"
	"testing"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	. "petal/cluster/meta/metatest"
	"petal/placement"
)

// TestNewDisksAreEncrypted checks that a new disk of any kind avoids clear bricks, or is refused.
func TestNewDisksAreEncrypted(t *testing.T) {
	s := ClusterOf(t, 4)
	s = With(t, s, OpenBrickOf(s, 1, 0x51, "/b", 0, false), EncryptedBrick(1, 1))
	s = With(t, s, SpreadDisk("old", 1, "mirror"), DiskAt("old-home", 2, "mirror", 1), Requirement(true))
	Refused(t, s, SpreadDisk("a", 3, ""), change.ErrInvalid, "requires encryption", "(1; the scheme needs 2)", "--encrypted=false")
	With(t, s, Requirement(false), SpreadDisk("a", 3, ""))

	s = With(t, s, EncryptedBrick(2, 0), EncryptedBrick(3, 0))
	before := ClearParts(s)
	Refused(t, s, DiskAt("a", 3, "mirror", 4), change.ErrInvalid, "no encrypted brick")
	s = With(t, s, SpreadDisk("a", 3, "mirror"), SpreadDisk("b", 4, "parity:2+1"), DiskAt("c", 5, "mirror3", 1), DiskAt("d", 6, "mirror", 1))
	if now := ClearParts(s); now != before {
		t.Errorf("clear bricks hold %d parts instead of %d", now, before)
	}
	if home := With(t, s, DiskAt("e", 7, "mirror", 2), DiskAt("f", 8, "mirror", 3)).AutoHome(nil, "", conv.Time(1)); home == 4 {
		t.Error("the node without an encrypted brick is chosen as a home")
	}

	// A placement on the same nodes is not reused either if it includes a clear brick.
	s = With(t, s, Requirement(false), EncryptedBrick(4, 0), SpreadDisk("g", 9, "mirror"), Requirement(true))
	s = With(t, s, SpreadDisk("h", 10, "mirror"))
	if slices.ContainsFunc(s.LinksOn(1, 0), func(l placement.LinkID) bool { return l.GMap == s.Family(s.Disk("h").Family).GMap }) {
		t.Error("a new disk shares a placement that uses a clear brick")
	}
}
