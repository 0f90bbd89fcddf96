package health

import (
	"fmt"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/plans"
)

// Pending describes a pending change for the object that it concerns. It returns nil if x is nil.
func Pending(s *meta.State, x *plans.PendingChange, now time.Time) *api.PendingLock {
	if x == nil {
		return nil
	}
	return &api.PendingLock{Change: "it will " + x.Change, At: s.ExpectedEnd(x.Due, now)}
}

// PendingOfDisk describes the pending changes of all plans that protect a disk.
func PendingOfDisk(s *meta.State, disk meta.ID, now time.Time) (out []api.PendingLock) {
	for _, x := range s.ChangesOf(disk, now) {
		out = append(out, api.PendingLock{Change: x.Subject + " will " + x.Change, At: s.ExpectedEnd(x.Due, now)})
	}
	return out
}

// addPending reports a pending change, unless it is nil.
func (c *checker) addPending(about change.About, x *plans.PendingChange, cancel api.Fix) {
	if x != nil {
		text := fmt.Sprintf("%s will %s at %s", x.Subject, x.Change, localTime(c.s.ExpectedEnd(x.Due, c.Now)))
		c.add(lockWeakening, subjectOf(c.s, about), text, whoAsked, cancel)
	}
}
