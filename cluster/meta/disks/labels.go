package disks

import (
	"cmp"
	"slices"
	"strings"

	"petal/cluster/meta/change"
)

// changeLabels returns the labels of a disk after a change. The labels in set are "key=value", and replace those with the
// same key. remove holds keys, which the disk need not have. The result is sorted, and old is not modified.
func (s *Catalog) changeLabels(old, set, remove []string) ([]string, error) {
	if err := s.checkDiskLabels(set); err != nil {
		return nil, err
	}
	labels := slices.Clone(old)
	drop := func(key string) {
		labels = slices.DeleteFunc(labels, func(l string) bool { return strings.HasPrefix(l, key+"=") })
	}
	for _, key := range remove {
		drop(key)
	}
	for _, l := range set {
		key, _, _ := strings.Cut(l, "=")
		drop(key)
		labels = append(labels, l)
	}
	return slices.Sorted(slices.Values(labels)), s.checkDiskLabels(labels)
}

// checkDiskLabels is like checkLabels, but the labels of a transfer do not count. A disk with the most labels could otherwise not be restored.
func (s *Catalog) checkDiskLabels(labels []string) error {
	var ofTransfer, others []string
	for _, l := range labels {
		if key, _, _ := strings.Cut(l, "="); s.Supports(change.LastingRepairs) && (key == TransferKey || key == UnfinishedKey) {
			ofTransfer = append(ofTransfer, l)
		} else {
			others = append(others, l)
		}
	}
	return cmp.Or(checkLabels(ofTransfer), checkLabels(others))
}
