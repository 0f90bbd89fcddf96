package cli

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
)

func (s streams) snapshot() *cli.Command {
	return group("snapshot", "keep disks as they are now, go back to that, or make other disks of it",
		s.snapshotCreate(), s.snapshotList(), s.snapshotShow(), s.snapshotDelete(), s.snapshotRollback(), s.snapshotClone(), s.snapshotExport(), s.snapshotSchedule(),
		s.snapshotDiff(), s.snapshotSend(), s.snapshotReceive())
}

// snapshotArg takes an argument DISK@NAME apart.
func snapshotArg(c *call, text string) (disk, name string, err error) {
	disk, name, err = api.ParseSnapshot(text)
	if err != nil {
		return "", "", usageError{fmt.Sprintf("%s: %q is no snapshot", c.Command.HelpName, text), "a snapshot is written DISK@NAME: `petal snapshot list` shows them"}
	}
	return disk, name, nil
}

// labelWords are labels as they are written at the command line, in order.
func labelWords(labels map[string]string) string {
	var words []string
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		words = append(words, key+"="+labels[key])
	}
	return orDash(strings.Join(words, " "))
}

// age is how long ago something was, in its greatest unit.
func age(t time.Time) string {
	d := time.Since(t)
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%dd", d/(24*time.Hour))
	case d >= 2*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d >= 2*time.Minute:
		return fmt.Sprintf("%dm", d/time.Minute)
	}
	return fmt.Sprintf("%ds", max(0, d/time.Second))
}

// showSnapshots prints a table. branches, which may be nil, has what stands before each name.
func showSnapshots(w io.Writer, list []api.Snapshot, branches map[string]string) {
	rows := make([][]string, len(list))
	for i, s := range list {
		moment, _, _ := strings.Cut(s.Cut, "-")
		rows[i] = []string{branches[s.String()] + s.String(), size(s.Size), size(s.Own), size(s.Shared), age(s.Created), moment, labelWords(s.Labels), clonesOf(s)}
	}
	columns(w, []string{"snapshot", ">size", ">own", ">shared", ">age", "moment", "labels", "clones"}, rows)
}

// clonesOf names the clones of a snapshot, and what hosts have copied from it by map.
func clonesOf(s api.Snapshot) string {
	words := slices.Clone(s.Clones)
	switch {
	case s.Deleting:
		words = append(words, "(being deleted; "+size(s.Referenced)+" of copies get their own data)")
	case s.Referenced > 0:
		words = append(words, "("+size(s.Referenced)+" of copies by map)")
	}
	return orDash(strings.Join(words, " "))
}
