package health

import (
	"maps"
	"slices"
	"time"

	"petal/cluster/meta"
)

// momentaryFor is how long the metrics show a momentary condition. It must be well above the time for which the alert
// rules want a condition to last.
const momentaryFor = time.Hour

// AllCodes is like Codes, but includes the momentary conditions, which only events report.
func AllCodes() []Code { return slices.Sorted(maps.Keys(declared)) }

// Momentary counts the recent events that have raised a condition which the status does not show afterwards.
func Momentary(s *meta.State, now time.Time) map[Code]int {
	counts := map[Code]int{}
	for _, e := range s.Events() {
		a := alertOf(e)
		momentary := declared[a.condition].alerting == onlyEvent || a.condition == lockWeakening && a.topic == ""
		if a.effect == raises && momentary && now.Sub(e.Time).Abs() < momentaryFor {
			counts[a.condition]++
		}
	}
	return counts
}
