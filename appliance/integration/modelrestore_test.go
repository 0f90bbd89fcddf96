package integration

import (
	"fmt"
	"slices"
	"strings"

	"petal/target/initiator"
)

// opRestore backs up a disk, and restores the backup as a new disk. The cluster runs the restore, or the command does.
func opRestore(m *modelRun) bool {
	if !m.roomForDisk() || !m.afford(m.home, 2*modelMaxSize) {
		return false
	}
	before := m.snapshots()
	if !opBackUp(m) {
		return false
	}
	x := pickFrom(m, m.snapshots(), func(x *shadowSnapshot) bool {
		return !slices.Contains(before, x) && strings.HasPrefix(x.name, "backup:")
	})
	d := m.addDisk(m.home, m.newName("d"), m.pickScheme(m.home, ""), x.disk.block, x.data)
	m.do(m.home, "backup", "store", "set", "store", "--lend-key")
	m.do(m.home, "backup", "restore", "store", x.String(), d.name, "--identity", m.vault.identity, "--scheme", d.scheme, "--default-settings",
		fmt.Sprint("--lend-key=", m.rng.IntN(4) > 0))
	m.do(m.home, "snapshot", "delete", d.name+"@"+x.name) // opBackUp would take it for the snapshot of a plan
	m.do(m.home, "target", "share", d.name, "--to", initiator.DefaultName)
	d.guarded = true
	return true
}
