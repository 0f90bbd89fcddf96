package volume

import (
	"fmt"
	"testing"

	"petal/cluster/volume/volumetest"
	"petal/tools/testenv"
)

// TestLinearizable checks that concurrent clients see a single order of all commands.
func TestLinearizable(t *testing.T) {
	testenv.SlowRace(t)
	for _, writeBack := range []bool{false, true} {
		t.Run(fmt.Sprintf("writeback=%t", writeBack), func(t *testing.T) {
			for seed := range uint64(10) {
				f := newFake(t)
				f.concurrent()
				v := testVolume(f, 1<<20, 512, writeBack)
				volumetest.Linearize(t, v, seed, 6, 60)
				if err := <-volumetest.Flush(v); err != nil {
					t.Fatal(err)
				}
				if err := v.Close(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}
