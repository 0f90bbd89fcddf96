package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"petal/appliance/api"
)

// storedLabels converts the labels of a request to the form "key=value", which the cluster checks further.
func storedLabels(labels map[string]string) (out []string, _ error) {
	keys := slices.Sorted(maps.Keys(labels))
	for _, key := range keys {
		out = append(out, key+"="+labels[key])
	}
	return out, checkLabelKeys(keys)
}

func checkLabelKeys(keys []string) error {
	for _, key := range keys {
		if key == "" || strings.Contains(key, "=") {
			return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("label key %q: a key cannot be empty or contain \"=\"", key),
				Advice: "give only the part of the label before the first \"=\""}
		}
	}
	return nil
}

// labelsChange returns the labels that a change sets, and the keys that it removes. c may be nil.
func labelsChange(c *api.LabelsChange) (set, remove []string, err error) {
	if c == nil {
		return nil, nil, nil
	}
	if err := checkLabelKeys(c.Remove); err != nil {
		return nil, nil, err
	}
	set, err = storedLabels(c.Set)
	return set, c.Remove, err
}
