package cli

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func labelFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "label", Usage: "attach the label `KEY=VALUE` (may be repeated)"}
}

func unlabelFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "unlabel", Usage: "remove the label `KEY` (may be repeated)"}
}

// labelsOf returns the values of --label.
func labelsOf(c *call) (map[string]string, error) {
	labels := map[string]string{}
	for _, label := range c.StringSlice("label") {
		key, value, ok := strings.Cut(label, "=")
		if !ok || key == "" {
			return nil, c.misuse(fmt.Sprintf("--label %q", label), "write KEY=VALUE")
		}
		labels[key] = value
	}
	return labels, nil
}

// labelsChange returns the change that --label and --unlabel make, or nil if neither was given.
func labelsChange(c *call) (*api.LabelsChange, error) {
	if !c.IsSet("label") && !c.IsSet("unlabel") {
		return nil, nil
	}
	set, err := labelsOf(c)
	return &api.LabelsChange{Set: set, Remove: c.StringSlice("unlabel")}, err
}
