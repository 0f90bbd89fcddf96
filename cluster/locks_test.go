package cluster

import (
	"errors"
	"strings"
	"testing"
	"time"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/snapshot"
	"petal/tools/testenv"
)

// TestLockOutlastsClocks checks that a lock lasts for its whole length although the calendars jump, the time scale
// changes and the node that advances the clock fails. It also checks that the lock then ends.
func TestLockOutlastsClocks(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		const length = 90 * time.Second
		d := newModelled(t, 3, "mirror", 1<<20, 0)
		d.settled()
		d.snapshot("keep")
		began := time.Now()
		d.propose(&metapb.LockSnapshot{Disk: "data", Name: "keep", ForS: uint64(length / time.Second)})
		for _, n := range d.nodes {
			n.ahead.Store(int64(3650 * 24 * time.Hour))
		}
		d.propose(&metapb.SetTimeScale{Permille: 500})
		<-time.After(40 * time.Second)
		d.kill(0)
		for deleted := false; !deleted; <-time.After(time.Second) {
			err := d.nodes[1].Snapshots().Delete(t.Context(), "data", "keep")
			deleted = err == nil
			if elapsed := time.Since(began); deleted && elapsed < length || elapsed > length+2*disks.MaxClockStep {
				t.Fatalf("after %v the deletion returns %v", elapsed, err)
			}
		}
	})
}

// TestLockingSchedule checks that retention deletes a locked snapshot only after its lock has ended, without failing
// until then.
func TestLockingSchedule(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		c := newScheduling(t, 1)
		x := plans.Schedule{Name: "a", Disks: []meta.ID{c.data}, Every: time.Minute, Keep: plans.Keep{Last: 1}, Lock: 160 * time.Second}
		c.must(second1(c.nodes[0].Propose(t.Context(), meta.Command(x.Command()))))
		c.pass(5)
		c.has(c.data, "a", 3)
		c.told("schedule")
		oldest := c.nodes[0].State().Snapshots(c.data)[0]
		if err := c.nodes[0].Snapshots().Delete(t.Context(), "data", oldest.Name); !errors.Is(err, change.ErrInUse) {
			t.Errorf("deleting a scheduled snapshot: %v", err)
		}
	})
}

// TestAutomaticLock checks the detector with real maps. The first filling of a disk and a log raise no alarm, and a slow
// overwriting does. The history survives a power failure, and a schedule that keeps only one snapshot does not delete
// the last good one.
func TestAutomaticLock(t *testing.T) {
	testenv.CI(t)
	virtual(t, func(t *testing.T) {
		const size, part = 4 << 20, 64 << 10
		d := newModelled(t, 1, "stripe", size/4, 0)
		id := d.nodes[0].State().Disk("data").ID
		plan := plans.Schedule{Name: "plan", Disks: []meta.ID{id}, Every: time.Hour, Keep: plans.Keep{Last: 1}}
		d.propose(plan.Command())
		d.propose(&metapb.SetAutoLock{Disk: "data", ForS: 3600})
		auto := func() *plans.AutoLock { return d.nodes[0].State().AutoLockOf(id) }
		nextHour := func() {
			d.nodes[0].ahead.Add(int64(time.Hour))
			<-time.After(time.Second) // the node gives up its lease when it notices the jump
			hour := d.nodes[0].env.Wall().Truncate(time.Hour)
			d.until("the disk is examined", func(*meta.State) bool { return !auto().Examined.Before(hour) && d.nodes[0].Leased() })
		}
		for snapshot.DecodeHistory(auto().History).Learning() {
			nextHour()
		}
		d.kill(0)
		d.start(0)

		d.propose(&metapb.UpdateDisk{Name: "data", Size: new(uint64(size))})
		d.want = append(d.want, make([]byte, size-len(d.want))...)
		for off := size / 4; off < size; off += size / 4 {
			d.write(off, size/4)
			for range 40 {
				d.write(0, part/4)
			}
			nextHour()
		}
		for range 25 {
			nextHour()
		}
		s := d.nodes[0].State()
		if all := s.Snapshots(id); auto().Alarm != "" || s.HasLocks(id) || len(all) > 27 {
			t.Fatalf("before the attack there are %d snapshots, and the alarm is %q", len(all), auto().Alarm)
		}

		good, contents := s.Scheduled(id, "plan")[0].Name, append([]byte(nil), d.want...)
		for off := 0; auto().Alarm == ""; off += part {
			if off > 8*part {
				t.Fatal("there is no alarm")
			}
			d.write(off, part)
			nextHour()
		}
		if x := d.nodes[0].State().Snapshot(id, good); x == nil || !x.Locked() || !strings.Contains(auto().Alarm, "usual at this time of day") {
			t.Fatalf("after the alarm %q the last good snapshot is %+v", auto().Alarm, x)
		}
		d.propose(&metapb.CreateDisk{Id: []byte{15: 2}, Name: "restored", FromDisk: "data", FromSnapshot: good})
		d.holds("restored", contents)
	})
}
