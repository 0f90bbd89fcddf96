package integration

import (
	"fmt"
	"slices"

	"petal/appliance/api"
)

// The trash is on only in the second cluster, from the first of these operations. In the first cluster, the phases with
// full bricks and lost blocks depend on deletions that free their space immediately.

// diskWithTrash turns the trash on, and returns a disk of the second cluster that holds data, or nil.
func (m *modelRun) diskWithTrash() *shadowDisk {
	d := pickFrom(m, m.disks, func(d *shadowDisk) bool {
		return d.site == m.far && m.usable(d) && d.idle() && !d.replica && !d.readOnly && !d.guarded && !d.lent && d.intact()
	})
	if d == nil && !m.roomForDisk() {
		return nil
	}
	m.do(m.far, "trash", "set", "--keep", "24h")
	if d == nil {
		d = m.addDisk(m.far, m.newName("d"), "stripe", modelBlock, make([]byte, modelMaxSize))
		m.do(m.far, "disk", "create", d.name, "--open", "--size", fmt.Sprint(len(d.data), "B"), "--block-size", fmt.Sprint(d.block))
	}
	m.write(d, len(d.data)-2*modelChunk, 2*modelChunk)
	return d
}

// restoreNewest restores the newest entry of a disk.
func (m *modelRun) restoreNewest(d *shadowDisk, flags ...string) api.Restored {
	entries := answerOf[[]api.TrashEntry](m, m.do(d.site, "trash", "list"))
	entries = slices.DeleteFunc(entries, func(x api.TrashEntry) bool { return x.Disk != d.name })
	if len(entries) == 0 {
		m.fatalf("the trash has no entry of %s", d)
	}
	return answerOf[api.Restored](m, m.do(d.site, append([]string{"trash", "restore", entries[len(entries)-1].Name}, flags...)...))
}

func opRestoreDeleted(m *modelRun) bool {
	d := m.diskWithTrash()
	if d == nil {
		return false
	}
	m.logOut(d)
	m.do(d.site, "disk", "delete", d.name, "--snapshots", "--force")
	d.name = m.restoreNewest(d, "--as", m.newName("d")).Disk
	m.verify(d)
	return true
}

// opRestoreEarlier undoes a rollback if one is possible, and otherwise a shrink.
func opRestoreEarlier(m *modelRun) bool {
	if !m.roomForSnapshot() {
		return false
	}
	d := m.diskWithTrash()
	if d == nil {
		return false
	}
	earlier := d.copy()
	if x := pickFrom(m, d.snapshots, (*shadowSnapshot).mayGoBack); x != nil {
		m.rollback(x)
	} else if len(d.data) == modelMinSize || !m.resize(d, modelMinSize, "--shrink", "--force") {
		return true
	}
	x := &shadowSnapshot{shadow: earlier, disk: d, name: m.restoreNewest(d).Snapshot}
	d.snapshots = append(d.snapshots, x)
	m.rollback(x)
	m.verify(d)
	return true
}

func opEmptyTrash(m *modelRun) bool {
	m.do(m.far, "trash", "empty", "--all")
	return true
}
