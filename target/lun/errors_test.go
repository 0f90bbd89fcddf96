package lun

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"petal/target/scsi"
	"petal/tools/testenv"
)

// TestAbortWithOpenOutcome checks that an aborted command that may still take effect ends its
// session, so that the abort gets no answer.
func TestAbortWithOpenOutcome(t *testing.T) {
	testenv.PastLoss(t)
	for err, drop := range map[error]bool{errors.New("the lease has ended"): true, busy{}: false, context.Canceled: false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 512)
			ended := false
			c := &Command{CDB: cdb16(scsi.OpCompareAndWrite, 0, 0, 1), Expected: 1024, Done: func(*Command) { ended = true }}
			r.disk.SetFail(func(string, uint64, int) error { r.nexus.Abort(c); return err })
			r.nexus.Begin(c)
			c.OutGot = 1024
			if r.nexus.Run(c); !ended || c.Drop != drop {
				t.Errorf("%v: ended %v, drop %v", err, ended, c.Drop)
			}
			r.nexus.Finish(c)
		})
	}
}
