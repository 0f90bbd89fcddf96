package integration

import "petal/appliance/api"

// opRequireEncryption requires encrypted bricks for a moment. No brick of the test is encrypted, so a new disk is
// refused, while an existing one still takes writes.
func opRequireEncryption(m *modelRun) bool {
	for _, b := range answerOf[[]api.NodeBrick](m, m.do(m.home, "brick", "list")) {
		if b.Encrypted { // the directory for temporary files is on an encrypted drive
			return true
		}
	}
	m.do(m.home, "cluster", "set", "--encrypted")
	m.refused(api.Invalid, m.home, "disk", "create", m.newName("d"), "--size", "1MiB")
	opWrite(m)
	m.do(m.home, "cluster", "set", "--encrypted=false")
	return true
}
