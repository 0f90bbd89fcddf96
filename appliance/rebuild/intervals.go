package rebuild

import (
	"time"

	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
)

// coverIntervals lengthens each saved retention or lock that is shorter than its interval, and warns of that. petal 0.4 has accepted
// such settings, but the new cluster would refuse them, and leave the disks without protection.
func (p *Plan) coverIntervals() {
	s := p.settings
	for i := range s.Plans {
		if x := &s.Plans[i]; x.Policy == "" {
			p.coverInterval("the retention of "+phrase.Named("disk", x.Disks)+" in store "+x.Store, &x.Keep, &x.Every, x.Lock)
		}
	}
	for i := range s.Schedules {
		x := &s.Schedules[i]
		p.coverInterval("the lock of schedule "+x.Name, &x.Lock, &x.Every, true)
	}
	for i := range s.Policies {
		x := &s.Policies[i]
		p.coverInterval("the lock of policy "+x.Name, &x.Lock, &x.Every, true)
		p.coverInterval("the retention of the backups of policy "+x.Name, &x.BackupKeep, &x.BackupEvery, x.BackupLock)
	}
	for i := range s.Disks {
		p.coverInterval("the automatic lock of disk "+s.Disks[i].Name, &s.Disks[i].AutoLock, new(uint64(plans.MinAutoLock/time.Second)), false)
	}
}

// coverInterval takes both times in seconds. A lock cannot exceed the cluster's limit, so its interval may have to be shortened.
func (p *Plan) coverInterval(what string, length, every *uint64, locks bool) {
	if *length == 0 || *length >= *every {
		return
	}
	text := func(seconds uint64) string { return phrase.Duration(time.Duration(seconds) * time.Second) }
	both := *every
	if limit := p.settings.LockLimit; locks && limit > 0 {
		both = min(both, limit)
	}
	p.warn("%s was %s, which is less than its interval of %s; both will be %s", what, text(*length), text(*every), text(both))
	*length, *every = both, both
}
