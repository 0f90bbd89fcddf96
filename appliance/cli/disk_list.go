package cli

import (
	"fmt"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) diskList() *cli.Command {
	return s.command(spec{name: "list", usage: "list all disks", flags: nodeFlags(), run: runDiskList})
}

// exportsOf says where hosts find a disk, or why they don't.
func exportsOf(d api.Disk) string {
	switch {
	case d.Part:
		return "(what has come of a stream)"
	case d.Replica:
		return "(replica)"
	}
	return exports(d.Exports)
}

func runDiskList(c *call) error {
	disks, err := c.node().Disks(c.Context.Context)
	if err != nil {
		return err
	}
	return c.result(disks, func(w io.Writer) {
		rows := make([][]string, len(disks))
		for i, d := range disks {
			cache := "through"
			if d.WriteBack {
				cache = "back"
			}
			rows[i] = []string{d.Name, size(d.Size), size(d.Used), d.Scheme, cache, diskWord(d), exportsOf(d)}
		}
		headers := []string{"name", ">size", ">used", "scheme", "write", "health", "exports"}
		if slices.ContainsFunc(disks, func(d api.Disk) bool { return d.Snapshots > 0 || d.From != "" }) {
			headers = append(headers, ">snapshots", "from")
			for i, d := range disks {
				rows[i] = append(rows[i], fmt.Sprint(d.Snapshots), orDash(d.From))
			}
		}
		if slices.ContainsFunc(disks, func(d api.Disk) bool { return d.Parity != nil }) {
			headers = append(headers, ">hot", ">sealed", ">overhead")
			for i, d := range disks {
				rows[i] = append(rows[i], paritySizes(d.Parity)...)
			}
		}
		columns(w, headers, rows)
	})
}
