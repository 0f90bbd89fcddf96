package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// A lifecycle rule can move files to an archive, such as Glacier. The store still lists them, but delivers them only after somebody
// has retrieved them. Such a backup is neither damaged nor missing, and matters only to those who need it.
//
// If its manifest is in the archive, the digest of a later backup usually describes it. It is then among the Backups of a Catalog,
// with the field Archived. Otherwise only the name of its manifest is known, and it is among the Undescribed.

// IsArchived reports whether an error means that a file has to be retrieved from an archive.
func IsArchived(err error) bool {
	e, ok := errors.AsType[*api.Error](err)
	return ok && e.Code == api.Archived
}

// inArchive returns the error for an archived file. files says which ones to retrieve.
func inArchive(files, format string, args ...any) error {
	return &api.Error{Kind: api.Invalid, Code: api.Archived, Message: fmt.Sprintf(format, args...),
		Advice: "a lifecycle rule has moved files to an archive, such as Glacier; retrieve " + files +
			" with the provider's tools, such as `aws s3api restore-object`, and try again; the rule should spare each disk's newest chain"}
}

// NeedsArchive returns the error for a backup whose chain has archived files.
func (b Backup) NeedsArchive() error {
	numbers := fmt.Sprintf("from %010d to %010d", b.Chain, b.Sequence)
	if b.Chain == 0 {
		numbers = fmt.Sprintf("up to %010d", b.Sequence)
	}
	disk := b.Origin + "/" + b.DiskID + "/"
	return inArchive(fmt.Sprintf("the files below %s%s and %s%[2]s with the numbers %[4]s", manifestsTree, disk, dataTree, numbers),
		"backup %s needs files that are in an archive", b)
}

// archivedManifest is the reason for which Newest ignores such a manifest.
const archivedManifest = "the file is in an archive, such as Glacier; retrieve it with the provider's tools"

// undescribed returns what the name of a manifest says about its backup. The ID of the disk stands in for its name.
func undescribed(v version) Backup {
	parts := strings.Split(v.key, "/")
	id, sequence := nameOfManifest(v.key)
	return Backup{ID: id, Origin: parts[1], DiskID: parts[2], Disk: parts[2], Sequence: sequence, Attempt: strings.Split(parts[3], "-")[1],
		Stored: v.stored, Archived: true}
}

// describeArchived takes the backups whose manifests are archived from digests. Those of the newest backup of a disk, of full backups
// and of the multiples of digestEvery suffice. Nothing else may use the listing meanwhile.
func (l *listing) describeArchived(ctx context.Context, s *Store) error {
	left := map[string]int{} // by the directory of a disk
	for key, v := range l.archived {
		if b, copied := l.found[key]; !copied {
			left[path.Dir(key)]++
		} else if delete(l.archived, key); v.stored.Before(b.Stored) {
			b.Stored = v.stored
			l.found[key] = b
		}
	}
	if len(left) == 0 {
		return nil
	}
	previous := ""
	for _, key := range slices.Backward(slices.Sorted(maps.Keys(l.found))) {
		b, disk := l.found[key], path.Dir(key)
		isNewest := disk != previous
		previous = disk
		if left[disk] == 0 || !isNewest && !b.describesAll() {
			continue
		}
		m, err := s.openManifest(ctx, b)
		if err != nil { // the backups stay undescribed, which is safe
			continue
		}
		for _, x := range parseDigest(m.Earlier) {
			v, archived := l.archived[x.manifestKey()]
			if !archived || path.Dir(v.key) != disk {
				continue
			}
			delete(l.archived, v.key)
			left[disk]--
			x.Archived = true
			if err := l.add(v, &manifest{Backup: x}, nil); err != nil {
				return err
			}
		}
	}
	return context.Cause(ctx)
}

// undescribed returns the backups that describeArchived has left, in the order of a Catalog.
func (l *listing) undescribed() (list []Backup) {
	for _, key := range slices.Sorted(maps.Keys(l.archived)) {
		list = append(list, undescribed(l.archived[key]))
	}
	return list
}

func bySequence(a, b Backup) int { return cmp.Compare(a.Sequence, b.Sequence) }

func (b Backup) sameDisk(other Backup) bool {
	return b.Origin == other.Origin && b.DiskID == other.DiskID
}

// CheckNext returns an error if the next backup of a disk after b is among the Undescribed, so that b may not be the last one up to
// some time. With only an origin and the ID of a disk, b stands before the first backup.
func (c *Catalog) CheckNext(b Backup) error {
	later := func(x Backup) bool { return x.sameDisk(b) && x.Sequence > b.Sequence }
	hidden := only(c.Undescribed, later)
	if at := slices.IndexFunc(c.Backups, later); at >= 0 {
		hidden = only(hidden, func(x Backup) bool { return x.Sequence < c.Backups[at].Sequence })
	}
	if len(hidden) == 0 {
		return nil
	}
	last := hidden[len(hidden)-1]
	if b.Disk != "" {
		last.Disk = b.Disk
	}
	return last.NeedsArchive()
}

// checkNewest returns an error if the newest backup needs an archived manifest. The catalog must hold only one disk.
func (c *Catalog) checkNewest() error {
	newest := slices.MaxFunc(slices.Concat([]Backup{{}}, c.Backups, c.Undescribed), bySequence)
	if newest.Archived {
		return newest.NeedsArchive()
	}
	return nil
}

// CheckDescribed returns an error if some of the Undescribed may be backups of a disk, which is given as for Of.
func (c *Catalog) CheckDescribed(disk string) error {
	matches := map[string]bool{} // by the IDs of the disks whose names are known
	for _, b := range c.Backups {
		matches[b.DiskID] = false
	}
	for name, id := range c.names {
		matches[id] = name == disk
	}
	for _, b := range c.Of(disk) {
		matches[b.DiskID] = true
	}
	list := only(c.Undescribed, func(b Backup) bool {
		match, known := matches[b.DiskID]
		return match || !known || disk == "" || disk == b.DiskID
	})
	if len(list) == 0 {
		return nil
	}
	directory := path.Dir(list[0].manifestKey())
	if !list[0].sameDisk(list[len(list)-1]) {
		directory = path.Clean(manifestsTree)
	}
	return inArchive("the files below "+directory+"/", "%s cannot be listed, because %s in an archive",
		phrase.Count(len(list), "backup"), phrase.Pick(len(list), "its manifest is", "their manifests are"))
}

// aroundUndescribed returns the Undescribed, and the backups on whose chains they may build. The catalog must hold only one disk.
func (c *Catalog) aroundUndescribed() (list []Backup) {
	for _, x := range c.Undescribed {
		x.Chain = x.Sequence
		list = append(list, x)
		if next, _ := slices.BinarySearchFunc(c.Backups, x, bySequence); next > 0 {
			list = append(list, c.Backups[next-1])
		}
	}
	return list
}
