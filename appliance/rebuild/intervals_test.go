package rebuild

import (
	"testing"

	"petal/appliance/api"
)

// TestShortRetentionsOfOlderVersion checks that saved settings which the new cluster would refuse are lengthened, with a warning.
func TestShortRetentionsOfOlderVersion(t *testing.T) {
	const day = 86400
	s := &Settings{LockLimit: 30 * day, Disks: []Disk{{AutoLock: 360}, {}},
		Plans:     []BackupPlan{{NewBackupPlan: api.NewBackupPlan{Disks: []string{"db"}, Store: "nas", Every: day, Keep: 360}}},
		Schedules: []api.Schedule{{Name: "rare", Every: 90 * day, Lock: day}, {Name: "plain", Every: day}},
		Policies:  []api.NewPolicy{{Name: "vms", Every: 3600, Lock: day, BackupEvery: 90 * day, BackupKeep: 30 * day}}}
	p := &Plan{settings: s}
	p.coverIntervals()
	wantText(t, p.Warnings, "the retention of disk db in store nas was 6m, which is less than its interval of 24h; both will be 24h")
	rare, vms := s.Schedules[0], s.Policies[0]
	if len(p.Warnings) != 4 || s.Plans[0].Keep != day || rare.Lock != 30*day || rare.Every != 30*day || s.Schedules[1].Lock != 0 ||
		vms.Lock != day || vms.BackupKeep != 90*day || s.Disks[0].AutoLock != 3600 || s.Disks[1].AutoLock != 0 {
		t.Errorf("the settings are %+v, with the warnings %q", s, p.Warnings)
	}
}
