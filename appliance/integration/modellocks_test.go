package integration

import (
	"time"

	"petal/appliance/api"
)

// opLock locks a snapshot briefly, and deletes it as soon as the cluster allows that. The deletion must not succeed
// before the lock's time has passed.
func opLock(m *modelRun) bool {
	const length = 2 * time.Second
	d := m.pickDisk((*shadowDisk).idle)
	if d == nil || !m.roomForSnapshot() {
		return false
	}
	x, began := m.snapshot(d), time.Now()
	m.do(d.site, "snapshot", "lock", x.String(), "--for", length.String())
	m.await("the end of the lock of "+x.String(), func() error { return m.deleteIfThere(d.site, api.Snapshot{Disk: d.name, Name: x.name}) })
	if elapsed := time.Since(began); elapsed < length {
		m.fatalf("%s was deleted %v after it was locked for %v", x, elapsed, length)
	}
	m.sync(d.site)
	x.forget()
	return true
}
