package backup

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

const (
	fewBackups    = 2048 // ListDisk reads all manifests of a store that has no more
	smallRequests = 16   // concurrent reads of the newest manifests
)

// AllOrigins can be given in place of an origin.
const AllOrigins = "all"

// OriginFilter returns Filter.Origin for the origin that somebody has asked for. The default is own, which may be empty.
func OriginFilter(asked, own string) string {
	if asked == AllOrigins {
		return ""
	}
	return cmp.Or(asked, own)
}

// OtherOrigins returns the hint for a backup that is missing among a cluster's own in the named store.
func OtherOrigins(store string) string {
	return fmt.Sprintf("`petal backup list %s --origin all` shows the backups, also those of other clusters, which need --origin", store)
}

// NewestBackup is the newest backup of a disk, without the field Broken.
type NewestBackup struct {
	Backup
	Backups int // of the disk
}

// Newest returns the newest backup of each disk of an origin, which may be abbreviated or empty. If that manifest is
// damaged or archived, it returns the newest valid one, and reports that as ignored.
func (s *Store) Newest(ctx context.Context, origin string) (_ []NewestBackup, ignored map[string]string, _ error) {
	stored, err := s.Disks(ctx, origin)
	if err != nil {
		return nil, nil, err
	}
	return s.newestOf(ctx, stored)
}

func (s *Store) newestOf(ctx context.Context, stored []StoredDisk) ([]NewestBackup, map[string]string, error) {
	var mu sync.Mutex
	all, ignored := make([]NewestBackup, len(stored)), map[string]string{}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(smallRequests)
	for i, d := range stored {
		group.Go(func() error {
			c, err := s.List(ctx, Filter{Origin: d.Origin, DiskID: d.DiskID, firstKey: d.newest})
			if err == nil && len(c.Backups) == 0 {
				mu.Lock()
				if len(ignored) < maxIgnored {
					maps.Copy(ignored, c.Ignored)
				}
				for _, b := range c.Undescribed {
					ignored[b.manifestKey()] = archivedManifest
				}
				mu.Unlock()
				c, err = s.List(ctx, Filter{Origin: d.Origin, DiskID: d.DiskID})
			}
			if err == nil && len(c.Backups) > 0 {
				all[i] = NewestBackup{c.Backups[len(c.Backups)-1], d.Backups}
				all[i].Broken = false
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, nil, err
	}
	return slices.DeleteFunc(all, func(b NewestBackup) bool { return b.ID == "" }), ignored, nil
}

// ListDisk is like List, but the catalog may lack the disks that do not have the given name or ID. In a large store, it looks
// for the name in the newest backups only, and lists everything if none has it. An empty name selects all disks.
// The catalog also has the disks with the further IDs.
func (s *Store) ListDisk(ctx context.Context, f Filter, disk string, ids ...string) (*Catalog, error) {
	return s.listDisk(ctx, f, disk, fewBackups, ids...)
}

func (s *Store) listDisk(ctx context.Context, f Filter, disk string, few int, ids ...string) (*Catalog, error) {
	if disk == "" {
		return s.List(ctx, f)
	}
	stored, err := s.Disks(ctx, f.Origin)
	if err != nil {
		return nil, err
	}
	total, wanted, ignored := 0, []Filter(nil), map[string]string{}
	for _, d := range stored {
		if total += d.Backups; d.DiskID == disk {
			wanted = append(wanted, Filter{Origin: d.Origin, DiskID: d.DiskID, Before: f.Before})
		}
	}
	if total > few && wanted == nil {
		var newest []NewestBackup
		if newest, ignored, err = s.newestOf(ctx, stored); err != nil { // an ignored manifest may have the name too
			return nil, err
		}
		for _, b := range newest {
			if b.Disk == disk || slices.Contains(ids, b.DiskID) {
				wanted = append(wanted, Filter{Origin: b.Origin, DiskID: b.DiskID, Before: f.Before})
			}
		}
	}
	if total <= few || wanted == nil {
		return s.List(ctx, f)
	}
	for key, reason := range ignored {
		if reason == archivedManifest { // the disk may have that name
			delete(ignored, key)
			b := undescribed(version{key: key})
			if one := (Filter{Origin: b.Origin, DiskID: b.DiskID, Before: f.Before}); !slices.Contains(wanted, one) {
				wanted = append(wanted, one)
			}
		}
	}
	var all, archived []Backup
	for _, one := range wanted {
		c, err := s.List(ctx, one)
		if err != nil {
			return nil, err
		}
		archived = append(archived, c.Undescribed...)
		if all = append(all, c.Backups...); len(ignored) < maxIgnored {
			maps.Copy(ignored, c.Ignored)
		}
	}
	slices.SortFunc(archived, func(a, b Backup) int { return strings.Compare(a.manifestKey(), b.manifestKey()) })
	c := newCatalog(all, ignored, archived...)
	c.partial = true
	return c, nil
}

// IsUnreadable reports whether the manifest of the backup with the given ID exists, but could not be read.
func (c *Catalog) IsUnreadable(id string) bool {
	for key, reason := range c.Ignored {
		if strings.HasSuffix(key, "-"+id) && strings.HasPrefix(reason, unreadableManifest) {
			return true
		}
	}
	return false
}

// Find returns the newest backup of a disk that matches name, which is an ID or its first 12 or more digits, the name
// of a snapshot, or empty. If name selects none and at is not zero, Find returns the last backup of UpTo, or its refusal.
// The backup may bear an earlier or later name of the disk. Find refuses to choose between disks that have or have had the
// same name. Only a backup's ID chooses between origins, because each has its own names, and anybody who can write to the store can
// add one. A former name selects only a backup that bears it, by its ID or its snapshot, because another disk may have had the name
// since, without a backup to show that.
func (c *Catalog) Find(disk, name string, at time.Time) (Backup, error) {
	const hint = "`petal backup list STORE --origin all` shows the backups, under the names that their disks had then"
	all := c.Of(disk)
	if len(all) == 0 {
		return Backup{}, cmp.Or(c.CheckDescribed(disk), refuse(api.NotFound, hint, "the store has no backup of disk %q", disk))
	}
	list := only(all, func(b Backup) bool { return b.HasID(name) })
	if len(list) > 0 {
		all = list
	}
	if all[0].Origin != all[len(all)-1].Origin {
		return Backup{}, refuse(api.Invalid, "`petal backup list STORE --origin all` shows the origins; choose your cluster's with --origin",
			"the backups of disk %q come from several origins: several clusters use this store, the store was removed and added again, "+
				"or somebody has added forged backups", disk)
	}
	if len(list) == 0 {
		list = only(all, func(b Backup) bool { return name == "" && at.IsZero() || name != "" && b.Snapshot == name })
	}
	explicit := name != "" && len(list) > 0
	if len(list) == 0 && !at.IsZero() {
		var err error
		if list, err = UpTo(all, at, func(b Backup) string { return c.candidate(disk, b) }); err != nil {
			return Backup{}, err
		}
	}
	if len(list) == 0 {
		none := refuse(api.NotFound, hint, "disk %q has no backup that matches %q", disk, name)
		if err := c.CheckDescribed(disk); err != nil {
			return Backup{}, fmt.Errorf("%v; %w", none, err)
		}
		return Backup{}, none
	}
	named := map[string]bool{} // the disks that had the name in a matching backup
	for _, b := range list {
		if b.Disk == disk {
			named[b.DiskID] = true
		}
	}
	holder := c.names[disk]
	list = only(list, func(b Backup) bool { return len(named) == 0 || named[b.DiskID] || b.DiskID == holder })
	first, last := list[0], list[len(list)-1]
	exact := explicit && last.Disk == disk
	if first.DiskID != last.DiskID || holder != "" && holder != last.DiskID && !exact {
		if err := c.CheckNext(Backup{Origin: last.Origin, DiskID: holder, Disk: disk}); err != nil && len(c.Of(holder)) == 0 {
			return Backup{}, err
		}
		return Backup{}, c.ambiguous(disk, list)
	}
	if now := c.lastName(last); now != disk && last.DiskID != disk && !exact {
		return Backup{}, refuse(api.Invalid, fmt.Sprintf("to select that disk, write %s or %s", now, last),
			"the backups under the name %q are of the disk that is now named %s", disk, now)
	}
	if err := c.CheckNext(last); err != nil && !explicit {
		return Backup{}, err
	}
	return last, nil
}

// lastName returns the present name of the disk of b. If that is unknown, it returns the name in the disk's newest backup.
func (c *Catalog) lastName(b Backup) string {
	ofDisk := only(c.Backups, func(x Backup) bool { return x.Origin == b.Origin && x.DiskID == b.DiskID })
	return cmp.Or(c.names.NameOf(b.DiskID), ofDisk[len(ofDisk)-1].Disk)
}

// HasID reports whether a text is the ID of b, or its first 12 or more digits.
func (b Backup) HasID(text string) bool { return len(text) >= 12 && strings.HasPrefix(b.ID, text) }

// candidate returns DISK@ID for a backup that a name may select, and says if it is not of the disk that has the name now.
func (c *Catalog) candidate(disk string, b Backup) string {
	switch now := c.names.NameOf(b.DiskID); {
	case c.names == nil || now == disk:
		return b.String()
	case now == "":
		return b.String() + " of a deleted disk"
	default:
		return fmt.Sprintf("%s of the disk that is now named %s", b, now)
	}
}

// Choose is Find for a reference of the form DISK or DISK@NAME. It passes to warn why the result may not be the backup that was meant.
func (c *Catalog) Choose(reference string, at time.Time, warn func(string)) (Backup, error) {
	disk, name, named := strings.Cut(reference, "@")
	if disk == "" || named && name == "" {
		return Backup{}, refuse(api.Invalid, "write DISK, DISK@ID or DISK@SNAPSHOT", "%q does not name a backup", reference)
	}
	b, err := c.Find(disk, name, at)
	if err != nil {
		return b, err
	}
	if b.Disk != disk && b.DiskID != disk {
		warn(fmt.Sprintf("disk %s was renamed; it had the name %s when backup %s was made", disk, b.Disk, b))
	}
	if now := c.names.NameOf(b.DiskID); now != "" && now != disk && b.DiskID != disk {
		warn(fmt.Sprintf("backup %s is of the disk that is now named %s", b, now))
	} else if holder := c.names[disk]; holder != "" && holder != b.DiskID {
		warn(fmt.Sprintf("backup %s is of a deleted disk, and not of the present disk %s", b, disk))
	} else if slices.ContainsFunc(c.Of(disk), func(x Backup) bool { return x.DiskID != b.DiskID }) {
		warn(fmt.Sprintf("several disks have had the name %s; `petal backup list STORE %[1]s` shows the backups of the others", disk))
	}
	var namesakes []string
	for _, x := range slices.Backward(c.Of(b.DiskID)) {
		if x.Snapshot == name && x.Contents != b.Contents {
			namesakes = append(namesakes, fmt.Sprintf("%s (taken %s)", x, x.Created.Local().Format(time.DateTime)))
		}
	}
	if len(namesakes) > 0 {
		warn(fmt.Sprintf("several snapshots have had the name %s; using the newest backup, %s, and not %s", name, b, phrase.Some(namesakes)))
	}
	return b, nil
}

// Caveats returns what somebody who restores b should know.
func (c *Catalog) Caveats(b Backup) (list []string) {
	if missing := c.MissingWith(b); len(missing) > 0 && !c.partial {
		list = append(list, "the store has no backup of the same moment for "+phrase.Named("disk", missing))
	}
	if b.HasLoss() {
		list = append(list, "the disk had lost data when this backup was made; "+c.LossAdvice(b))
	}
	return list
}

// LossAdvice says where to look for the data that b lacks.
func (c *Catalog) LossAdvice(b Backup) string {
	for _, x := range slices.Backward(c.Of(b.DiskID)) {
		if x.Origin == b.Origin && x.Sequence < b.Sequence && !x.HasLoss() && !x.Broken {
			return fmt.Sprintf("the earlier backup %s may have the lost data", x)
		}
	}
	return "an earlier backup may have the lost data"
}
