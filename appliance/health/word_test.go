package health

import (
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/metatest"
	"petal/placement"
)

// TestEveryLossIsNamed checks the field and the word for each way to lose data, and that the state stays what programs expect.
func TestEveryLossIsNamed(t *testing.T) {
	whole := metatest.With(t, metatest.ClusterOf(t, 2), create("d", 1, "stripe"))
	d, link := whole.Disk("d"), whole.LinksOf(1)[0]
	failed := metatest.With(t, whole, meta.Command(&metapb.BrickFailed{Node: 2, Incarnation: whole.Node(2).Incarnation}))
	blocks := meta.Command(&metapb.LostBlocks{Gmap: link.GMap, Position: link.Position, Ver: whole.Link(link).Ver, Marked: []uint32{uint32(d.Family)},
		Parts: []*metapb.LostPart{{Disk: d.ID[:], Cut: make([]byte, len(d.ID)), Blocks: 2, Runs: []uint64{3, 2}}}})
	for name, c := range map[string]struct {
		s           *meta.State
		state, word string
	}{
		"no failure":       {whole, "healthy", "healthy"},
		"a drive is away":  {failed, "unavailable", "unavailable"},
		"it is given up":   {metatest.With(t, failed, meta.Command(layout.AcceptLoss([]placement.Brick{{Server: 2}}))), "degraded", WordDataLost},
		"single blocks":    {metatest.With(t, whole, blocks), "degraded", WordDataLost},
		"blocks, and away": {metatest.With(t, failed, blocks), "unavailable", WordDataLost},
	} {
		if h := NewDisks(c.s, true).Of(c.s.Disk("d")); h.State != c.state || Word(h) != c.word || h.DataLost != (c.word == WordDataLost) {
			t.Errorf("%s: state %s, word %s, data_lost %v", name, h.State, Word(h), h.DataLost)
		}
	}
}

// TestMomentary checks that the metrics show a condition without a lasting state for an hour after its event.
func TestMomentary(t *testing.T) {
	s := metatest.With(t, metatest.ClusterOf(t, 1), meta.Command(&metapb.SetTrash{KeepS: 3600}), meta.Command(&metapb.SetTrash{KeepS: 60}))
	at := s.Events()[len(s.Events())-1].Time
	if soon, later := Momentary(s, at.Add(30*time.Minute)), Momentary(s, at.Add(2*time.Hour)); soon[trashShortened] != 1 || len(soon) != 1 || len(later) != 0 {
		t.Errorf("after half an hour: %v; after two hours: %v", soon, later)
	}
}
