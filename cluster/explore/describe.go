package explore

import (
	"fmt"
	"strings"

	"petal/cluster/link"
	"petal/placement"
)

var moveFormats = [...]string{
	mvAdmit: "%[2]s admits W%[4]d", mvSync: "%[2]s makes durable ",
	mvDestage: "%[2]s destages", mvRead: "%[2]s reads block %[5]d", mvGrant: "%[2]s gets a lease", mvExpire: "%[2]s's lease ends",
	mvApply: "%[2]s applies", mvLeap: "%[2]s applies the whole log", mvCrash: "%[2]s crashes",
	mvCorrupt: "%[2]s crashes and loses its last record", mvRestart: "%[2]s restarts",
	mvDeliver: "%[2]s to %[3]s", mvDisconnect: "%[2]s and %[3]s lose their connection", mvConnect: "%[2]s and %[3]s connect",
	mvPartition: "%[2]s is partitioned from raft",
	mvHealRaft:  "%[2]s reaches raft again", mvExclude: "raft excludes %[2]s", mvFence: "raft fences %[2]s", mvRejoined: "raft lets %[2]s rejoin",
	mvAnnounce: "%[2]s announces its commits", mvAbort: "%[2]s aborts the join", mvSendSyncPoint: "%[2]s sends the sync point of bucket %[5]d",
	mvFetch: "%[2]s fetches block %[6]d from %[3]s", mvFill: "%[2]s stores the fetched block", mvPreempt: "raft preempts the nexus of W1",
	mvAnswer: "the preemption is answered", mvList: "%[2]s sends the mark of block %[6]d early",
	mvAdd: "raft adds %[2]s", mvDrop: "raft drops %[2]s", mvFilled: "%[2]s has all data", mvDie: "%[2]s is lost permanently",
}

// describe returns a description of a move that is about to be made in s.
func (s *state) describe(mv move) string {
	text, _, _ := strings.Cut(fmt.Sprintf(moveFormats[mv.kind]+"\x00", mv.a+1, nodeName(mv.a), nodeName(mv.b), mv.c+1, mv.b, mv.c), "\x00")
	w := &s.w
	switch mv.kind {
	case mvDeliver:
		text += ": " + w.q[mv.a][mv.b].m[0].String()
	case mvSync:
		text += [...]string{"a record", "a discard", "a mark"}[mv.b]
	case mvRead:
		text += fmt.Sprintf(" -> %d", w.nodes[mv.a].brick.value(mv.b))
	case mvApply:
		e := w.log[w.nodes[mv.a].applied]
		switch e.kind {
		case entryConfig:
			text += " " + e.String()
		case entryVVer:
			text += " the vver"
		case entryFence:
			text += fmt.Sprintf(" the fence of slot %d under ver %d", e.head, e.ver)
		}
	}
	return text
}

func nodeName(x uint8) string { return string(rune('A' + x)) }

// String lists the nodes by slot, as A if in sync, (A) if out of sync and [A] if blank, followed by the head.
func (e *entry) String() string {
	t := ""
	for i, who := range e.who {
		m := placement.Member(i)
		switch {
		case who == 0:
			t += "-"
		case e.insync.Has(m):
			t += nodeName(who - 1)
		case e.blank.Has(m):
			t += "[" + nodeName(who-1) + "]"
		default:
			t += "(" + nodeName(who-1) + ")"
		}
	}
	return fmt.Sprintf("ver %d %s head %s", e.ver, t, nodeName(e.who[e.head]-1))
}

func (p *packet) String() string {
	if p.kind == msgEarlyMarks {
		return fmt.Sprintf("early marks ver %d blocks %b", p.ver, p.marks)
	}
	t := fmt.Sprintf("%s ver %d", p.kind, p.ver)
	switch p.kind {
	case link.MsgReplicate, link.MsgRecover:
		t += fmt.Sprintf(" W%d %d/%d", p.write+1, p.stamp.ver, p.stamp.seq)
	case link.MsgAck, link.MsgWant, link.MsgSyncPoint:
		t += fmt.Sprintf(" bucket %d up to %d/%d", p.bucket, p.stamp.ver, p.stamp.seq)
	}
	if p.kind == link.MsgSyncPoint {
		t += fmt.Sprintf(" blocks %b", p.marks)
	}
	for _, l := range p.list[:p.nlist] {
		t += fmt.Sprintf(" %d:%d/%d", l.bucket, l.stamp.ver, l.stamp.seq)
	}
	return t
}
