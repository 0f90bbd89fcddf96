package disks_test

import (
	"slices"
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/placement"
	"petal/tools/testenv"
)

// readBack advances a copy from its first pass to the second, and lets all links verify it.
func readBack(t *testing.T, s *meta.State, name string) *meta.State {
	t.Helper()
	d := s.Disk(name)
	if d.Copy.Pass == 1 {
		s = With(t, s, step(d, &metapb.StepCopy{Pass: 2}))
	}
	for _, id := range s.Unverified(d) {
		s = With(t, s, meta.Command(&metapb.CopyVerified{Disk: d.ID[:], Position: id.Position, Ver: s.Link(id).Ver}))
	}
	return s
}

// TestLossJustBeforeSwitch lets a member give up on blocks after the job has checked the copy for the last time.
func TestLossJustBeforeSwitch(t *testing.T) {
	testenv.PastLoss(t)
	create := CopyOf("to", 2, "data", "mirror3")
	create.GetCreateDisk().Replaces = true
	s := readBack(t, With(t, ClusterOf(t, 3), DiskOf("data", 1, "mirror"), create), "to")
	to := s.Disk("to")
	link := s.LinksIn(s.Family(to.Family).GMap)[0]
	s = With(t, s, RejoinedCmd(link, s.Link(link).Ver, 1))
	filled := FilledNow(s, link, 1)
	filled.GetFilled().Lost = true
	become := CutOf(s, "data", 11, &metapb.CutDisk{Become: to.ID[:]})
	s = With(t, s, become[0], filled)
	Refused(t, s, become[1], change.ErrStale, "has not been read back")
	if s = With(t, readBack(t, s, "to"), become[1]); s.Disk("data").Family != to.Family {
		t.Error("the disk has not switched after the second verification")
	}
}

func TestVerification(t *testing.T) {
	testenv.PastLoss(t)
	s := withTwin(t)
	to := s.Disk("to")
	links := s.LinksIn(s.Family(to.Family).GMap)
	verified := func(position uint32) *metapb.Command {
		return meta.Command(&metapb.CopyVerified{Disk: to.ID[:], Position: position, Ver: s.Link(links[0]).Ver})
	}
	leaves := func(when string, s *meta.State, want []placement.LinkID) {
		t.Helper()
		s = Reloaded(t, s)
		if got := s.Unverified(s.Disk("to")); !slices.Equal(got, want) {
			t.Errorf("%s, these links are not verified: %v, want %v", when, got, want)
		}
	}
	Refused(t, s, verified(0), change.ErrStale)
	if leaves("in the first pass", s, links); len(s.ToVerify(to)) > 0 {
		t.Error("the verification begins before the first pass is complete")
	}
	leaves("with petal 0.3", AtRelease(s, 4), nil)

	second := With(t, s, meta.Command(&metapb.StepCopy{Disk: to.ID[:], Run: to.Copy.Run, Pass: 2}))
	Refused(t, second, verified(uint32(len(links))), change.ErrNotFound)
	for _, outdated := range []*metapb.CopyVerified{{Disk: to.ID[:], Ver: 99}, {Disk: to.ID[:], Ver: s.Link(links[0]).Ver, Filling: 1}} {
		Refused(t, second, meta.Command(outdated), change.ErrStale)
	}
	s = With(t, second, verified(0))
	leaves("after a verification", s, links[1:])
	leaves("in the state before it", second, links)

	s = With(t, s, meta.Command(&metapb.StepCopy{Disk: to.ID[:], Run: to.Copy.Run, Pass: 3, SlowedUs: 1000}),
		meta.Command(&metapb.StepCopy{Disk: to.ID[:], Run: to.Copy.Run, Pass: 3}))
	if s.Disk("data").Slowed != 0 {
		t.Error("hosts stay slowed during the verification")
	}

	if s.DamageReport(s.Disk("data").Family) != nil || AtRelease(s, 4).DamageReport(to.Family) != nil {
		t.Error("the copy is canceled for damage to the original, or by a command that petal 0.3 lacks")
	}
	s = Reloaded(t, With(t, s, meta.Command(s.DamageReport(to.Family))))
	if s.Disk("to") != nil || len(s.Snapshots(to.ID)) > 0 || s.Snapshot(to.Copy.Of, "one") == nil {
		t.Error("damage must delete the copy and its twins, and nothing else")
	}
	Refused(t, s, verified(2), change.ErrStale)
}
