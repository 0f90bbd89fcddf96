package cli

import (
	"bufio"
	"encoding/json"
	"fmt"
	"strings"

	"petal/appliance/api"
)

var snapshotDiffCommand = spec{
	name: "diff", usage: "list the ranges that differ between two snapshots, for backup programs", args: "DISK@A [DISK[@B]]",
	description: `Prints one line of JSON for each range that was written or zeroed between snapshots A
and B. It has "offset" and "length" in bytes, and "zero" if the range now reads as
zeros. A range may have been rewritten with the same data. The ranges are sorted, and
adjacent ranges are merged unless only one of them is zero.

If the second argument is DISK, A is compared with the current contents of the disk.
With only one argument, the command lists the ranges of that disk or snapshot that hold
data. Everything else reads as zeros.

The time needed depends on the amount of changes, not on the size of the disk.`,
	flags: nodeFlags(), run: runSnapshotDiff,
}

func runSnapshotDiff(c *call) error {
	disk, name, _ := strings.Cut(c.arg(0), "@")
	of := api.Contents{Snapshot: name}
	if c.NArg() == 2 {
		other, to, _ := strings.Cut(c.arg(1), "@")
		if name == "" || other != disk {
			return c.misuse(fmt.Sprintf("%s and %s", c.arg(0), c.arg(1)),
				"name a snapshot, and then a later one of the same disk, or the disk: data@monday data@tuesday")
		}
		of = api.Contents{Snapshot: to, Since: name}
	}
	out := bufio.NewWriter(c.out)
	lines := json.NewEncoder(out)
	if err := c.node().Changes(c.ctx(), disk, of, func(r api.Range) error { return lines.Encode(r) }); err != nil {
		return err
	}
	return out.Flush()
}
