package volume

import (
	"testing"
	"time"

	"petal/cluster/meta/disks"
	"petal/cluster/volume/volumetest"
)

// TestSlowed checks that a write to a slowed disk is not answered before the delay.
func TestSlowed(t *testing.T) {
	const wait = 30 * time.Millisecond
	v := testVolume(newFake(t), 1<<20, 512, false)
	changeDisk(v, func(d *disks.Disk) { d.Slowed = wait })
	began := time.Now()
	if err := <-volumetest.Write(v, 0, volumetest.Pattern(1, 4096), false); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(began); took < wait {
		t.Errorf("it took %v", took)
	}
	if err := v.Close(t.Context()); err != nil {
		t.Error(err)
	}
}
