package meta

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/placement"
)

// TestGiveUp checks, for each scheme, that giving up a node is refused while it may be alive, leaves it without data, and
// makes gaps exactly in the links that had no other copy. Replacing its brick makes the same gaps.
func TestGiveUp(t *testing.T) {
	for scheme, loses := range map[string]bool{"stripe": true, "mirror": false, "mirror3": false, "parity:2+1": false} {
		s := clusterOf(t, 3).with(t, diskOf("data", 1, scheme))
		bricks := []placement.Brick{{Server: 3}}
		c := AcceptLoss(bricks)
		refused(t, s, Command(c), ErrInUse, "may be alive")
		if f := ForecastLoss(s, bricks); f.Lossless() == loses || loses && !strings.Contains(f.String(), "of disk data") {
			t.Errorf("%s: the forecast is %q", scheme, f)
		}
		c.Over = []uint32{3}
		given, replaced := s.with(t, Command(c)), s.clone()
		emptyBrick(replaced, bricks[0])
		if len(given.PartsOf(3)) > 0 || !slices.Equal(replaced.PartsOf(3), s.PartsOf(3)) {
			t.Errorf("%s: the node has the links %v, or %v with an empty brick", scheme, given.PartsOf(3), replaced.PartsOf(3))
		}
		for _, after := range []*State{given, replaced} {
			for _, id := range s.Links() {
				l, want := after.LinkInfo(id), loses && slices.Contains(s.LinkNodes(id), 3)
				if (after.Disk("data").Gaps.In(id.Position) != nil) != want || !l.whole().Has(l.Head) {
					t.Fatalf("%s: link %v is %+v, and the gaps are %v", scheme, id, l, after.Disk("data").Gaps)
				}
			}
			again, err := decode(after.encode())
			if err != nil || !proto.Equal(again.encode(), after.encode()) || (len(ListLost(again)) > 0) != loses {
				t.Errorf("%s: the state changes when it is stored: %v", scheme, err)
			}
		}
	}
}
