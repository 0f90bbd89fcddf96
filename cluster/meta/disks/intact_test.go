package disks_test

import (
	"testing"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
	"petal/tools/testenv"
)

var restoring = disks.RestoringName("new", "key")

// withRestore is withTrash with the temporary disk of a restore.
func withRestore(t *testing.T) *meta.State {
	s, create := withTrash(t), SizedDisk(restoring, 2, 1<<20)
	create.GetCreateDisk().Labels = s.TransferLabels(nil)
	return With(t, s, create)
}

// TestOnlyTransfersBypassTrash tries each way in which a real disk could get both the name and the label of a restore.
func TestOnlyTransfersBypassTrash(t *testing.T) {
	s := withRestore(t)
	wantTrash(t, With(t, s, deleteAllCmd(restoring)))
	wantTrash(t, With(t, AtRelease(s, 5), deleteAllCmd(restoring)), restoring+"~1")

	name, labels := disks.RestoringName("data", "key"), s.TransferLabels(nil)
	rename := meta.Command(&metapb.UpdateDisk{Name: "data", Rename: name})
	label := meta.Command(&metapb.UpdateDisk{Name: "data", Labels: labels})
	wantTrash(t, With(t, s, rename, deleteAllCmd(name)), name+"~1")
	Refused(t, s, meta.Command(&metapb.UpdateDisk{Name: "data", Rename: name, Labels: labels}), change.ErrInvalid, "reserved")
	Refused(t, With(t, s, rename), meta.Command(&metapb.UpdateDisk{Name: name, Labels: labels}), change.ErrInvalid, "reserved")
	Refused(t, With(t, s, label), rename, change.ErrInvalid, "reserved")
	Refused(t, With(t, s, label, deleteAllCmd("data")), meta.Command(&metapb.RestoreTrash{Entry: 1, Name: name}), change.ErrInvalid, "reserved")
	With(t, AtRelease(s, 5), label, rename)
}

// TestRenameNeedsContents checks the condition of the last step of a restore, whose proposer may have an outdated state.
func TestRenameNeedsContents(t *testing.T) {
	testenv.PastLoss(t)
	s, rename := withRestore(t), meta.Command(&metapb.UpdateDisk{Name: restoring, Rename: "new", IfReceived: "last"})
	s = With(t, s, CutOf(s, restoring, 5, &metapb.CutDisk{Snapshot: "a"}, disks.ReceivedLabel+"first")...)
	Refused(t, s, rename, change.ErrInUse, "lacks the snapshot")
	s = With(t, s, CutOf(s, restoring, 6, &metapb.CutDisk{Snapshot: "b"}, disks.ReceivedLabel+"last")...)
	With(t, s, rename)
	Refused(t, With(t, s, meta.Command(&metapb.UpdateDisk{Name: restoring, Labels: []string{disks.ChangedLabel}})), rename, change.ErrInUse, "was changed")
	if _, err := AtRelease(s, 5).Apply(rename); err == nil {
		t.Error("a cluster with older nodes accepts the condition")
	}
}
