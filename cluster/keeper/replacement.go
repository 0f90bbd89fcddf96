package keeper

import (
	"context"
	"fmt"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// cancelReplacement is called when a family has blocks without a good copy, other than lost seals. If the family is a copy
// that is to replace a disk, it deletes that copy. The disk may have the blocks intact, and a switch would free them.
func (w *work) cancelReplacement(f placement.Family) error {
	s := w.c.Replica.State()
	if !s.Supports(change.BoundNames) { // the command could delete another disk that has taken the name
		return nil
	}
	for _, d := range s.Copies() {
		if d.Family != f || !d.Copy.Replaces {
			continue
		}
		cmd := meta.Command(&metapb.DeleteDisk{Name: d.Name, Snapshots: true})
		if err := s.Prepare(meta.BindNames(context.Background(), d), cmd); err != nil {
			return err
		}
		if err := w.propose(cmd); err != nil {
			if w.c.Replica.State().DiskByID(d.ID) == nil { // another head has deleted it, or the switch came first
				return nil
			}
			return err
		}
		source := s.DiskByID(d.Copy.Of)
		// The event log drops a text that repeats an earlier one, so the text names the copy.
		text := fmt.Sprintf("canceled the conversion of disk %s, because a part of its new data was damaged (copy %s); "+
			"the disk is unchanged, so start the conversion again", source.Name, meta.UUID(d.ID))
		return w.propose(change.Note("disk.copy-lost", disks.AboutDisk(source), text))
	}
	return nil
}
