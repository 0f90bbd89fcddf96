package telemetry

import (
	"github.com/prometheus/client_golang/prometheus"

	"petal/appliance/api"
)

var (
	descLockedSnapshots = desc("petal_disk_locked_snapshots", "Locked snapshots of a disk.", "disk")
	descLockedBytes     = desc("petal_disk_locked_bytes", "Data that the locked snapshots of a disk keep, without copies or parity.", "disk")
	descRewritten       = desc("petal_disk_rewritten_ratio", "Part of a disk's data that was overwritten or discarded in about the last day.", "disk")
	descLockAlarm       = desc("petal_disk_lock_alarm", "1 while the automatic lock of a disk has an alarm.", "disk")
)

func collectLocks(gauge func(*prometheus.Desc, float64, ...string), all api.Locks) {
	for _, d := range all.Disks {
		gauge(descLockedSnapshots, float64(d.Snapshots), d.Disk)
		gauge(descLockedBytes, float64(d.Bytes), d.Disk)
		if d.Auto != nil {
			gauge(descRewritten, d.Auto.Rewritten, d.Disk)
			gauge(descLockAlarm, one(d.Auto.Alarm != ""), d.Disk)
		}
	}
}
