package health

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// TestClockFixesReachTheMajority checks that the fixes of clock-wrong also lead to some running nodes whose clocks count as right.
func TestClockFixesReachTheMajority(t *testing.T) { synctest.Test(t, clockFixesReachTheMajority) }

func clockFixesReachTheMajority(t *testing.T) {
	agree := agreeing(t)
	agree(start(1))
	for id := uint32(2); id <= 6; id++ {
		agree(join(fmt.Sprint("n", id)), start(id))
	}
	blame := func(id placement.NodeID) *meta.State {
		return agree(agree().RecordTrouble(meta.Trouble{Kind: meta.ClockTrouble, Subject: fmt.Sprint(uint32(id)), About: change.AboutNode(id), Text: "off"}))
	}
	leadsTo := func(s *meta.State, want ...string) {
		t.Helper()
		var got []string
		for _, f := range troubleCondition(s, s.Trouble(meta.ClockTrouble, "3")).Fixes {
			if f.Command == "timedatectl set-ntp true" {
				got = append(got, f.Node)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("the fixes run on %v, want %v", got, want)
		}
	}
	leadsTo(blame(3), "n3", "n1", "n2")
	leadsTo(blame(1), "n3", "n2", "n4")
	leadsTo(agree(meta.Command(&metapb.Reconfigure{Down: []uint32{4}})), "n3", "n2", "n5")
}
