package backup

import (
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// A backup has the name that its disk had at the time. Another disk may have taken that name since, which only the cluster knows.

// Names maps the present names of a cluster's disks to their IDs.
type Names map[string]string

// UseNames tells the catalog the present names in a cluster that writes under the given origins. It does nothing, and returns false,
// if the catalog has no backup of those origins or disks.
func (c *Catalog) UseNames(names Names, origins ...string) bool {
	present := map[string]bool{}
	for _, id := range names {
		present[id] = true
	}
	applies := slices.ContainsFunc(c.Backups, func(b Backup) bool { return present[b.DiskID] || slices.Contains(origins, b.Origin) })
	if applies {
		c.names = names
	}
	return applies
}

// NameOf returns the present name of the disk with an ID, or "".
func (n Names) NameOf(diskID string) string {
	for name, id := range n {
		if id == diskID {
			return name
		}
	}
	return ""
}

// Describe says which backup a command has chosen, and of which disk.
func (b Backup) Describe() string {
	return fmt.Sprintf("%s, the snapshot %s of %s, of the disk with the ID %s, which was then named %s",
		b, b.Snapshot, b.Created.Local().Format(time.DateTime), b.DiskID, b.Disk)
}

// CheckName returns an error if all backups under a name are of other disks than the one that has the name now.
func (c *Catalog) CheckName(disk string) error {
	holder, all := c.names[disk], c.Of(disk)
	if holder == "" || len(all) == 0 || len(c.Of(holder)) > 0 || slices.ContainsFunc(c.Undescribed, func(b Backup) bool { return b.DiskID == holder }) {
		return nil
	}
	return refuse(api.NotFound, "to select the earlier disk, write its ID "+all[len(all)-1].DiskID,
		"the present disk %s has no backup; those under this name are of an earlier disk", disk)
}

// ambiguous returns the error for a name that can mean several disks. The list has their backups that match the request.
func (c *Catalog) ambiguous(disk string, list []Backup) error {
	var choices []string
	holder, listed := c.names[disk], false
	for _, ofDisk := range byDisk(list) {
		b := ofDisk[len(ofDisk)-1]
		switch now := c.names.NameOf(b.DiskID); {
		case b.DiskID == holder:
			choices, listed = slices.Insert(choices, 0, fmt.Sprintf("%s for the present disk %s", b, disk)), true
		case now != "":
			choices = append(choices, fmt.Sprintf("%s for the disk that is now named %s", b, now))
		case c.names != nil:
			choices = append(choices, fmt.Sprintf("%s for a disk that the cluster does not have (%s)", b, b.dates()))
		default:
			choices = append(choices, fmt.Sprintf("%s (%s)", b, b.dates()))
		}
	}
	hint := "name the backup as DISK@ID: " + phrase.Or(phrase.First(5, choices))
	switch {
	case holder == "" || listed:
	case c.partial:
		hint += fmt.Sprintf("; for the present disk %s, write its ID %s", disk, holder)
	default:
		hint += fmt.Sprintf("; the present disk %s has no such backup", disk)
	}
	return refuse(api.Invalid, hint, "several different disks had the name %q", disk)
}

// byDisk divides a list that is ordered like that of a Catalog by origin and disk.
func byDisk(list []Backup) (parts [][]Backup) {
	start := 0
	for i, b := range list {
		if i+1 == len(list) || list[i+1].Origin != b.Origin || list[i+1].DiskID != b.DiskID {
			parts, start = append(parts, list[start:i+1:i+1]), i+1
		}
	}
	return parts
}
