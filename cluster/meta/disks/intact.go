package disks

import (
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/change"
)

// A transfer skips what its temporary disk already holds, so it needs proof that nothing has happened to that disk. The record of a
// loss is no such proof, because an administrator can clear it. The proof is a label, which the disk gets when it is created:
//
//	a loss                           changes Family.Losses, which the label repeats
//	a change by an administrator     replaces the label with ChangedLabel
//	a rename to an ordinary name     removes the label
//	a write by a host                is impossible, because a disk with the label cannot be exported
//
// No existing disk can come to have both the label and a temporary name. A disk that has both therefore holds nothing that a host
// has written, and does not go into the trash.

// The key of that label, and its form after a change.
const (
	TransferKey  = "petal-transfer"
	ChangedLabel = TransferKey + "=changed"
)

// UnfinishedKey is the key of the label that a disk gets if it is renamed before its restore is complete.
// Such a disk may have the ID of the original, so nothing else distinguishes it from a restored one.
const UnfinishedKey = "petal-unfinished"

// TransferLabels returns the labels for a new temporary disk in a family. f is nil if the family is new too.
func (s *Catalog) TransferLabels(f *Family) []string {
	if !s.Supports(change.DiskLabels) {
		return nil
	}
	losses := uint32(0)
	if f != nil {
		losses = f.Losses
	}
	return []string{fmt.Sprintf("%s=%d", TransferKey, losses)}
}

// IsTemporary reports whether name is the name of a part or of a disk that is being restored.
func IsTemporary(name string) bool { return IsPart(name) || IsRestoring(name) }

// InTransfer reports whether d is a temporary disk that has the label.
func (d *Disk) InTransfer() bool {
	return IsTemporary(d.FormerName()) && slices.ContainsFunc(d.Labels, func(l string) bool { return strings.HasPrefix(l, TransferKey+"=") })
}

// Stale reports whether d is a temporary disk that may no longer hold what its transfer has written.
func (s *Catalog) Stale(d *Disk) bool {
	if !IsTemporary(d.Name) {
		return false
	}
	lacks := func(label string) bool { return !slices.Contains(d.Labels, label) }
	return d.Gaps.Hide(d.FirstEpoch) || slices.ContainsFunc(s.TransferLabels(s.families.Get(d.Family)), lacks)
}

// RefuseInTransfer returns the error for exporting, sending or copying a disk for which InTransfer is true.
func RefuseInTransfer(d *Disk) error {
	return change.Refuse(change.ErrInUse, DiskThing(d.Name), "it holds an incomplete transfer, so its data cannot be used",
		"repeat the transfer to complete it; to use the data as it is, first rename the disk with `petal disk rename`")
}

// CheckReceived returns change.ErrInUse unless d has received a snapshot with the given contents, and is not stale. Empty contents
// set no condition. The ID of a disk does not prove that a restore is complete, because the restore may have begun again with that ID.
func (s *Catalog) CheckReceived(d *Disk, contents string) error {
	const advice = "repeat the restore"
	hasContents := func(x *Snapshot) bool { return slices.Contains(x.Labels, ReceivedLabel+contents) }
	switch {
	case contents == "":
	case !slices.ContainsFunc(s.Snapshots(d.ID), hasContents):
		return change.Refuse(change.ErrInUse, DiskThing(d.Name), "it lacks the snapshot that was restored; another restore may have begun it again", advice)
	case s.Stale(d):
		return change.Refuse(change.ErrInUse, DiskThing(d.Name), "it has lost data or was changed during its restore", advice+"; it starts from the beginning")
	}
	return nil
}

// checkNotDisguised refuses a change of name or labels that would make a disk pass for the temporary disk of a transfer.
func (s *Catalog) checkNotDisguised(old, now *Disk) error {
	if old.InTransfer() || !now.InTransfer() || !s.Supports(change.ProvenTransfers) {
		return nil
	}
	return change.Refuse(change.ErrInvalid, DiskThing(now.Name), "such a name with the label "+TransferKey+" is reserved for incomplete transfers",
		"choose another name, or another label")
}
