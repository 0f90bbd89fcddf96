package operator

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
