package telemetry

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
)

var (
	descTrashKeep    = desc("petal_trash_keep_seconds", "How long the trash keeps new entries; 0 while it is off.")
	descTrashEntries = desc("petal_trash_entries", "Deleted disks and earlier contents of disks that are in the trash.")
	descTrashUsed    = desc("petal_trash_used_bytes", "Data that only the trash holds, not counting redundancy.")
	descTrashLocked  = desc("petal_trash_locked_bytes", "The part of the trash's data that is locked, and cannot be deleted early.")
	descTrashGaveWay = desc("petal_trash_gave_way_total", "Entries of the trash that petal 0.3 or 0.4 has deleted early for lack of space.")
)

func collectTrash(s Source, gauge func(*prometheus.Desc, float64, ...string), counter func(*prometheus.Desc, uint64, ...string)) {
	x, _ := s.Trash(context.Background())
	gauge(descTrashKeep, float64(x.Keep))
	gauge(descTrashEntries, float64(x.Entries))
	gauge(descTrashUsed, float64(x.Used))
	gauge(descTrashLocked, float64(x.Locked))
	counter(descTrashGaveWay, x.GaveWay)
}
