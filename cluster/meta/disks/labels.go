package disks

import (
	"slices"
	"strings"
)

// changeLabels returns the labels of a disk after a change. The labels in set are "key=value", and replace those with the
// same key. remove holds keys, which the disk need not have. The result is sorted, and old is not modified.
func changeLabels(old, set, remove []string) ([]string, error) {
	if err := checkLabels(set); err != nil {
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
	return slices.Sorted(slices.Values(labels)), checkLabels(labels)
}
