package target

import (
	"encoding/binary"
	"errors"
	"testing"

	"petal/target/lun"
	"petal/target/scsi"
	"petal/tools/testenv"
)

// heldZeroDisk lets the test complete its unmaps.
type heldZeroDisk struct {
	*lun.MemoryDisk
	zeros chan func(error)
}

func (d heldZeroDisk) Zero(_, _ uint64, _ bool, done func(error)) { d.zeros <- done }

// zeroByToken sends a WRITE USING TOKEN that unmaps the first blocks.
func (i *initiator) zeroByToken(background bool) {
	list := scsi.WriteUsingToken{Immediate: background, Token: *scsi.NewToken(scsi.RODZero, 0, scsi.CopyDevice{}, 0),
		Ranges: []scsi.BlockRange{{Blocks: 8}}}.Append(nil)
	h := i.command(0, len(list), true)
	cdb := h.SCSICommand().CDB()
	clear(cdb)
	cdb[0], cdb[1] = byte(scsi.OpCopyOut), scsi.SAWriteUsingToken
	binary.BigEndian.PutUint32(cdb[10:], uint32(len(list)))
	i.send(h, list)
}

// TestNoMoveAfterCopyInDoubt checks that a copy's write with an unknown outcome prevents a move, even if no
// command remains to report it.
func TestNoMoveAfterCopyInDoubt(t *testing.T) {
	testenv.PastLoss(t)
	for name, background := range map[string]bool{"aborted": false, "background": true} {
		t.Run(name, func(t *testing.T) {
			c := newNodes(t, 2, forever)
			origin := c.at[1]
			disk := heldZeroDisk{origin.disk, make(chan func(error), 1)}
			origin.useUnit(disk)
			host := c.served(1, 1)
			host.zeroByToken(background)
			done := <-disk.zeros
			if background {
				host.finish()
			}
			old := origin.server.endSessions(func(*entry) bool { return true }, errKilled)
			host.wantGone()
			done(errors.New("the outcome is open"))
			<-old[0].gone
			origin.server.StepBack(true)
			c.served(1, 1)
		})
	}
}
