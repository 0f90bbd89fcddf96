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

// The key of that label, and its form after a change.
const (
	TransferKey  = "petal-transfer"
	ChangedLabel = TransferKey + "=changed"
)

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
	return IsTemporary(d.Name) && slices.ContainsFunc(d.Labels, func(l string) bool { return strings.HasPrefix(l, TransferKey+"=") })
}

// Stale reports whether d is a temporary disk that may no longer hold what its transfer has written.
func (s *Catalog) Stale(d *Disk) bool {
	if !IsTemporary(d.Name) {
		return false
	}
	lacks := func(label string) bool { return !slices.Contains(d.Labels, label) }
	return d.Gaps.Hide(d.FirstEpoch) || slices.ContainsFunc(s.TransferLabels(s.families.Get(d.Family)), lacks)
}

// RefuseInTransfer returns the error for the export of a disk for which InTransfer is true.
func RefuseInTransfer(d *Disk) error {
	return change.Refuse(change.ErrInUse, DiskThing(d.Name), "it holds an incomplete transfer, so hosts cannot use it",
		"repeat the transfer to complete it; to use the data as it is, first rename the disk with `petal disk rename`")
}
