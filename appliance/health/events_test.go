package health

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
)

// TestAlerts checks which of the events that real commands write raise and resolve alerts.
func TestAlerts(t *testing.T) { synctest.Test(t, alertsOfCommands) }

func alertsOfCommands(t *testing.T) {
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
		return meta.Command(&metapb.Reconfigure{Down: []uint32{who}})
	}
	up := func(who uint32) *metapb.Command {
		return meta.Command(&metapb.Reconfigure{Up: []uint32{who}})
	}
	maintain := func(on bool) *metapb.Command {
		return meta.Command(&metapb.Maintain{Name: "n2", Off: !on})
	}
	full := func(percent uint32) *metapb.Command {
		return meta.Command(&metapb.BrickSpace{Node: 3, Incarnation: 1, FullPercent: percent})
	}
	note := func(kind, text string) *metapb.Command {
		return meta.Command(&metapb.Note{Kind: kind, Node: 1, Text: text})
	}
	after("", start(1), join("n2"), start(2), join("n3"), start(3), create("d", 1, "mirror"))
	after("+down 2,-down 2", down(2), up(2))
	after("", maintain(true), down(2), up(2), maintain(false))
	after("+down 2,-down 2", maintain(true), down(2), maintain(false), up(2))
	after("+down 2,-down 2", down(2), maintain(true), up(2), maintain(false))
	after("+space 3,+space 3,-space 3", full(80), full(95), full(80), full(0))
	after("+brick 3", meta.Command(&metapb.BrickFailed{Node: 3, Incarnation: 1, Why: "test"}))
	after("-brick 3", start(2), start(3), start(3))
	after("+", note("loss", "anything"))
	after("+space 1 /a\nb,-space 1 /a\nb", note("space", "brick /a\nb of node n1 is more than 80 % full"),
		note("space", "brick /a\nb of node n1 has room again"))
	after("", note("refused", `the initiator "iqn.x node n1 could not start" was refused`))

	// An alert of petal 0.2, which has no code, is resolved by an event that has one.
	after("+down 1,-down 1", note("member", "node n1 does not answer"), change.Note(change.NodeUp, change.AboutNode(1), "any words"))
	after("", change.Note(change.LoginRefused, change.AboutNode(1), "node n1 could not start")) // the code takes precedence

	// A rename does not part a failure from its resolution.
	disk := disks.AboutDisk(agree().Disk("d"))
	after("+replication d", change.Note(change.ReplicationFailed, disk, "failed"))
	disk.Name = "renamed"
	after("-replication d", change.Note(change.ReplicationResumed, disk, "resumed"))
	after("+replication renamed", change.Note(change.ReplicationFailed, disk, "failed again"))

	// A job that this package does not know alerts too, and has a condition.
	after("+polish 7", agree().RecordTrouble(meta.Trouble{Kind: "polish", Subject: "7", Text: "no wax", Advice: "buy some"}))
	if got := problemsWith(agree(), jobFailing); len(got) != 1 || got[0].String() != "no wax; buy some" {
		t.Errorf("the conditions of the job are %+v", got)
	}
	after("-polish 7", agree().EndTrouble("polish", "7", "it shines"))

	// Events that have left the log still take effect.
	after("+down 3", down(3), maintain(true))
	for i := range change.MaxEvents {
		agree(note("disk", fmt.Sprint(i)))
	}
	after("-down 3", up(3), down(2))
	for i := range change.MaxEvents {
		agree(note("disk", fmt.Sprint("later ", i)))
	}
	after("+down 2", maintain(false))
}
