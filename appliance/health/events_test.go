package health

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// TestEventsThatNeedSomebody judges the events that real commands write.
func TestEventsThatNeedSomebody(t *testing.T) { synctest.Test(t, eventsThatNeedSomebody) }

func eventsThatNeedSomebody(t *testing.T) {
	agree, seen := agreeing(t), uint64(0)
	after := func(want string, cmds ...*metapb.Command) {
		t.Helper()
		s, got := agree(cmds...), []string{}
		for _, e := range Events(s, seen) {
			if e.Attention {
				got = append(got, "+"+e.Subject)
			}
			if e.Resolved {
				got = append(got, "-"+e.Subject)
			}
		}
		if strings.Join(got, ",") != want {
			t.Errorf("%q, want %q, of %+v", got, want, Events(s, seen))
		}
		seen = LastEvent(s)
	}
	down := func(who uint32) *metapb.Command {
		return &metapb.Command{Kind: &metapb.Command_Reconfigure{Reconfigure: &metapb.Reconfigure{Down: []uint32{who}}}}
	}
	up := func(who uint32) *metapb.Command {
		return &metapb.Command{Kind: &metapb.Command_Reconfigure{Reconfigure: &metapb.Reconfigure{Up: []uint32{who}}}}
	}
	maintain := func(on bool) *metapb.Command {
		return &metapb.Command{Kind: &metapb.Command_Maintain{Maintain: &metapb.Maintain{Name: "n2", Off: !on}}}
	}
	full := func(percent uint32) *metapb.Command {
		return &metapb.Command{Kind: &metapb.Command_BrickSpace{BrickSpace: &metapb.BrickSpace{Node: 3, Incarnation: 1, FullPercent: percent}}}
	}
	note := func(kind, text string) *metapb.Command {
		return &metapb.Command{Kind: &metapb.Command_Note{Note: &metapb.Note{Kind: kind, Node: 1, Text: text}}}
	}
	after("", start(1), join("n2"), start(2), join("n3"), start(3), create("d", 1, "mirror"))
	after("+down 2,-down 2", down(2), up(2))
	after("", maintain(true), down(2), up(2), maintain(false))
	after("+down 2,-down 2", maintain(true), down(2), maintain(false), up(2))
	after("+down 2,-down 2", down(2), maintain(true), up(2), maintain(false))
	after("+space 3,+space 3,-space 3", full(80), full(95), full(80), full(0))
	after("+brick 3", &metapb.Command{Kind: &metapb.Command_BrickFailed{BrickFailed: &metapb.BrickFailed{Node: 3, Incarnation: 1, Why: "test"}}})
	after("-brick 3", start(2), start(3), start(3))
	after("+", note("loss", "anything"))
	after("+schedule 1 a,-schedule 1 a", note("schedule", "schedule a is failing: for a reason"), note("schedule", "schedule a works again"))
	after("+space 1 /a\nb,-space 1 /a\nb", note("space", "brick /a\nb of node n1 is more than 80 % full"), note("space", "brick /a\nb of node n1 has room again"))
	after("", note("refused", `the initiator "iqn.x node n1 could not start" was refused`))

	// What has left the log still counts.
	after("+down 3", down(3), maintain(true))
	for i := range meta.MaxEvents {
		agree(note("disk", fmt.Sprint(i)))
	}
	after("-down 3", up(3), down(2))
	for i := range meta.MaxEvents {
		agree(note("disk", fmt.Sprint("later ", i)))
	}
	after("+down 2", maintain(false))
}
