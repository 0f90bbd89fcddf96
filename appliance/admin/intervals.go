package admin

import (
	"fmt"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
)

// A retention or a lock that is shorter than its interval ends before the next backup or snapshot exists. The cluster state accepts
// one, because older versions did, so the requests refuse it. They accept a setting that is stored already, because repeating the
// present settings is the way to cancel a pending change.

// checkBackupKeep checks the retention of the plan x, which replaces the plans old. prefix begins the names of the options.
func checkBackupKeep(prefix string, x *plans.BackupPlan, old ...*plans.BackupPlan) error {
	for _, stored := range old {
		if stored.Store == x.Store && stored.KeepFor == x.KeepFor && stored.Every == x.Every {
			return nil
		}
	}
	return checkCoversInterval("backups would be kept", prefix+"keep", x.KeepFor, x.Every)
}

// checkSnapshotLock checks the lock of the schedule x, which replaces old. That may be nil.
func checkSnapshotLock(x, old *plans.Schedule) error {
	if old != nil && old.Lock == x.Lock && old.Every == x.Every {
		return nil
	}
	return checkCoversInterval("snapshots would be locked", "--lock", x.Lock, x.Every)
}

// checkAutoLock checks the length of an automatic lock that replaces old. That may be nil.
func checkAutoLock(seconds uint64, old *plans.AutoLock) error {
	length := time.Duration(min(seconds, uint64(plans.MinAutoLock/time.Second))) * time.Second
	if old != nil && old.For == length {
		return nil
	}
	return checkCoversInterval("snapshots would be locked", "--for", length, plans.MinAutoLock)
}

// checkCoversInterval refuses a length that is shorter than the interval, unless it is 0. option is the one that sets the length.
func checkCoversInterval(what, option string, length, every time.Duration) error {
	if length == 0 || length >= every {
		return nil
	}
	advice := fmt.Sprintf("give %s %s or more", option, phrase.Duration(every))
	if minutes := int(length / time.Minute); length < time.Hour && length%time.Minute == 0 {
		advice += fmt.Sprintf("; %dm means minutes; write %dd for %s", minutes, 30*minutes, phrase.Count(minutes, "month"))
	}
	return &api.Error{Kind: api.Invalid, Advice: advice,
		Message: fmt.Sprintf("%s for %s, which is less than the interval of %s", what, phrase.Duration(length), phrase.Duration(every))}
}
