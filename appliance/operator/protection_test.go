package operator

import (
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// The scenarios in this file raise the conditions of locks, of the trash and of encryption.

func idleAndWeakenedLock(s *Script, _ *simWorld) {
	s.Petal("disk create c --size 1MiB")
	s.Petal("lock auto c --for 7d")
	s.Await("auto-lock-idle")
	s.Petal("snapshot create c")
	s.Petal("lock auto c --for 3d")
	s.Await("lock-weakening")
	s.Petal("lock auto c --for 7d")
}

// shortLock sets a lock that only petal 0.4 accepts from a user.
func shortLock(s *Script, w *simWorld) {
	s.Do(func() error {
		cmd := meta.Command(&metapb.SetAutoLock{Disk: "a", ForS: 360})
		_, err := wait(w, func(done func(*meta.State, error)) { w.machines["n1"].Node().ProposeAsync(cmd, done) })
		return err
	})
	s.Await("retention-short")
	s.Petal("lock auto a --for 7d")
}

func lockOnFullBrick(s *Script, _ *simWorld) {
	s.Await("brick-filling")
	s.Petal("snapshot lock a@first --for 1h")
	s.Await("locked-space")
}

func trashOnLostNode(s *Script, _ *simWorld) {
	s.Petal("trash set --keep 24h")
	s.Petal("disk create c --size 1MiB --scheme stripe")
	s.Petal("disk delete c")
	s.Inject(NodeLost, "n3")
	s.Await("trash-damaged")
}

func clearBricks(s *Script, _ *simWorld) {
	s.Petal("cluster set --encrypted")
	s.Await("brick-not-encrypted")
	s.Petal("cluster set --encrypted=false")
}
