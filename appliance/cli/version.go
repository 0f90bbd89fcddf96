package cli

import (
	"runtime"

	"github.com/urfave/cli/v2"

	"petal/appliance"
)

var versionCommand = spec{name: "version", usage: "print the version", flags: []cli.Flag{jsonFlag}, run: runVersion}

func runVersion(c *call) error {
	v := struct {
		Version string `json:"version"`
		Go      string `json:"go"`
	}{appliance.Version, runtime.Version()}
	return c.line(v, nil, "petal %s (%s)", v.Version, v.Go)
}
