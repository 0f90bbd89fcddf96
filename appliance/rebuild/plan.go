package rebuild

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/cluster/meta/disks"
	"petal/cluster/phrase"
)

// Marker is the name of the snapshot that a disk has from the end of its restore until it is exported.
const Marker = "cluster-restore"

// Config describes a restore.
type Config struct {
	Store *backup.Store
	Place api.NewBackupStore // how the nodes reach that store: its URL, endpoint, region, authority and credentials
	Keys  backup.Keys
	Node  *api.Client // of the new cluster, with the role admin

	Origin string    // its first digits; may be empty if the store has only one
	Before time.Time // ignore what the store received from then on; zero for no limit
	Disks  []string  // restore only the groups of these disks; empty for all
	// Until maps some of Disks to a limit. Their backups of later moments are ignored, but later settings are not.
	Until map[string]Limit

	OffSince time.Time // the administrator confirms that no old node has run since then; may be zero

	Drill       bool // restore only the disks, under new IDs; write nothing to the store, and contact no old node
	AnyLayout   bool // a disk whose scheme or class the cluster lacks gets the default
	Unencrypted bool // the cluster need not require encryption, even if the old one did
	Incomplete  bool // export the disks of a group even if others of it are missing

	// Restore creates a disk from a backup, with the snapshot Marker and without an export, or resumes that. The disk must get its
	// name last. Restore returns what the disk had lost before the backup. It is called concurrently.
	Restore func(context.Context, backup.Backup, api.RestoredDisk) (backup.Loss, error)
	// Temporary returns the name that a disk has while Restore sends it a backup.
	Temporary func(disk string, b backup.Backup) string
	// Arrived is called, concurrently, when Restore has succeeded for a disk.
	Arrived func(disk string)
}

// Limit names the last backup of a disk that a restore may use. One of its fields is set.
type Limit struct {
	Time time.Time // the last backup of a snapshot from up to this second
	ID   string    // the backup with this ID, or with these first 12 or more digits
}

const listHint = "`petal backup list URL` shows the backups"

// apply returns the backups of a disk up to the limit. Both lists are ordered from oldest to newest.
func (l Limit) apply(disk string, list []backup.Backup) ([]backup.Backup, error) {
	if l.ID == "" {
		return backup.UpTo(list, l.Time, func(b backup.Backup) string { return disk + "@" + b.ShortID() })
	}
	at := slices.IndexFunc(list, func(b backup.Backup) bool { return b.HasID(l.ID) })
	switch {
	case at < 0:
		return nil, refuse(api.NotFound, listHint, "disk %s has no backup with the ID %s", disk, l.ID)
	case list[at].Broken:
		return nil, refuse(api.Invalid, listHint, "backup %s cannot be restored, because an earlier one of its chain is missing", list[at])
	}
	return list[:at+1], nil
}

// Plan is a restore that is ready to run.
type Plan struct {
	Report

	config   Config
	settings *Settings
	store    api.BackupStore // the one that is read, as the old cluster knew it
	exports  map[string][]api.SavedTarget
	here     *newCluster
	old      *oldCluster
	marks    []backup.Succession // the records of earlier runs in this cluster
	groups   []*group            // those with work, smallest first
}

// group is the disks that are restored from one cut.
type group struct {
	members []*member
	lacks   []string // as in cut
}

type member struct {
	*DiskReport
	saved  *Disk
	as     api.RestoredDisk // with the name that the disk has when it has arrived
	backup backup.Backup
	bytes  uint64 // to download; 0 if the disk has its contents
}

func (g *group) bytes() (total uint64) {
	for _, m := range g.members {
		total += m.bytes
	}
	return total
}

// Bytes returns how much Run will download at most.
func (p *Plan) Bytes() (total uint64) {
	for _, g := range p.groups {
		total += g.bytes()
	}
	return total
}

// NewPlan reads the store and the new cluster, and changes neither.
func NewPlan(ctx context.Context, c Config) (*Plan, error) {
	p := &Plan{config: c, Report: Report{Drill: c.Drill, Disks: []*DiskReport{}}}
	var err error
	if p.here, err = examine(ctx, c.Node); err != nil {
		return nil, err
	}
	if err := p.readSettings(ctx); err != nil {
		return nil, err
	}
	if err := p.chooseBackups(ctx); err != nil {
		return nil, err
	}
	if err := p.findOmitted(ctx); err != nil {
		return nil, err
	}
	slices.SortFunc(p.Disks, func(a, b *DiskReport) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortStableFunc(p.groups, func(a, b *group) int { return cmp.Compare(a.bytes(), b.bytes()) })
	p.checkSpace()
	p.checkAge()
	if err := p.checkEncryption(); err != nil {
		return nil, err
	}
	p.listByHand()
	if c.Drill {
		p.checkSpare()
		return p, nil
	}
	p.coverIntervals()
	p.compareClusters()
	successions, err := c.Store.Successions(ctx)
	if err != nil {
		return nil, err
	}
	return p, p.checkSuccessors(successions)
}

func (p *Plan) readSettings(ctx context.Context) error {
	origins, err := p.config.Store.SettingsOrigins(ctx, p.config.Origin)
	if err != nil {
		return err
	}
	if p.Origin, err = p.chooseOrigin(origins); err != nil {
		return err
	}
	saved, err := p.config.Store.LastSettings(ctx, p.Origin, p.config.Before)
	if err != nil {
		return err
	}
	text, err := saved.Open(p.config.Keys)
	if err != nil {
		return err
	}
	if p.settings, err = ParseSettings(text); err != nil {
		return err
	}
	if err := p.checkDestination(origins); err != nil {
		return err
	}
	at := slices.IndexFunc(p.settings.Stores, func(x api.BackupStore) bool { return x.Origin == p.Origin })
	if at < 0 {
		return refuse(api.Invalid, "choose an earlier time with --before", "the saved settings do not describe their own store")
	}
	p.store, p.exports = p.settings.Stores[at], p.settings.exports()
	p.Cluster, p.Saved, p.LastUpload = line("%s", cmp.Or(p.settings.Name, p.settings.ClusterID)), saved.Written, origins[p.Origin]
	p.old = &oldCluster{store: p.config.Store, node: p.config.Node, origin: p.Origin, lastSaved: origins[p.Origin],
		portals: slices.DeleteFunc(p.settings.portals(), func(address string) bool { return p.here.portals[address] != 0 })}
	if before := p.config.Before; !before.IsZero() && !origins[p.Origin].Before(before) && !p.Drill {
		p.warn("--before also skips the settings that were saved later, so hosts and CHAP secrets that you have revoked since %s work again; "+
			"to restore only a disk's data from an earlier time, name it as DISK@TIME instead", localTime(p.Saved))
	}
	if saved.Ignored > 0 {
		p.warn("ignoring %s with later settings, which cannot be read or have a wrong signature", phrase.Count(saved.Ignored, "file"))
	}
	for _, name := range p.config.Disks {
		if !slices.ContainsFunc(p.settings.Disks, func(d Disk) bool { return d.Name == name }) {
			return refuse(api.NotFound, "without names, --dry-run lists the disks", "the settings of %s have no disk %q", localTime(p.Saved), name)
		}
	}
	return nil
}

// chooseOrigin returns the only origin, apart from those of the new cluster. It refuses to choose, because anybody who can write
// to the store can add an origin.
func (p *Plan) chooseOrigin(origins map[string]time.Time) (string, error) {
	all := slices.Sorted(maps.Keys(origins))
	if others := slices.DeleteFunc(slices.Clone(all), p.here.hasOrigin); len(others) > 0 {
		all = others
	}
	switch len(all) {
	case 0:
		return "", refuse(api.NotFound, "check the URL and --origin; a cluster saves its settings after `petal backup store set NAME --save-settings`, "+
			"and `petal backup restore` restores single disks without them", "the store has no saved settings")
	case 1:
		return all[0], nil
	}
	for i, origin := range all {
		all[i] = fmt.Sprintf("%s (last saved %s)", origin[:16], localTime(origins[origin]))
	}
	return "", refuse(api.Invalid, "choose your cluster's with --origin",
		"the store has the settings of several origins: %s", phrase.And(phrase.First(10, all)))
}

// listers is the number of disks whose backups are listed at the same time.
const listers = 8

// chooseBackups works on the disks of one plan at a time, so that it never holds all manifests of a large store.
func (p *Plan) chooseBackups(ctx context.Context) error {
	planOf := map[string]int{} // 0 for no plan
	for i, x := range p.settings.Plans {
		for _, name := range x.Disks {
			if x.Store == p.store.Name {
				planOf[name] = i + 1
			}
		}
	}
	byPlan := map[int][]history{}
	for i, d := range p.settings.Disks {
		byPlan[planOf[d.Name]] = append(byPlan[planOf[d.Name]], history{disk: &p.settings.Disks[i]})
	}
	plans := slices.Sorted(maps.Keys(byPlan))
	found := make([][]*group, len(plans))
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.SetLimit(listers)
	for i, plan := range plans {
		if slices.ContainsFunc(byPlan[plan], func(h history) bool { return p.selects(h.disk.Name) }) {
			tasks.Go(func() (err error) {
				found[i], err = p.groupsOf(ctx, slices.Clone(byPlan[plan]))
				return err
			})
		}
	}
	if err := tasks.Wait(); err != nil {
		return err
	}
	for _, g := range slices.Concat(found...) {
		p.add(g)
	}
	return nil
}

func (p *Plan) selects(disk string) bool {
	return len(p.config.Disks) == 0 || slices.Contains(p.config.Disks, disk)
}

// groupsOf lists the backups of some disks, and divides the disks into groups. A disk without a backup is a group of its own.
func (p *Plan) groupsOf(ctx context.Context, disks []history) (groups []*group, _ error) {
	members, catalogs := map[string]*member{}, map[string]*backup.Catalog{}
	for i, h := range disks {
		d := h.disk
		m := &member{DiskReport: &DiskReport{Name: d.Name, Size: d.Size, Scheme: line("%s", d.Scheme), State: NoBackup}, saved: d, as: d.RestoredDisk}
		c, err := p.config.Store.List(ctx, backup.Filter{Origin: p.Origin, DiskID: d.ID, Before: p.config.Before})
		if err != nil {
			return nil, err // without the list, an older cut could pass for the last complete one
		}
		disks[i].backups = withChains(c.Backups)
		if bad := len(c.Ignored) + len(c.Backups) - len(disks[i].backups); bad > 0 {
			m.note("ignoring %s with a missing, damaged or forged manifest; see `petal backup verify URL`", phrase.Count(bad, "backup"))
			if len(disks[i].backups) == 0 {
				m.State, m.Damaged = Failed, true
			}
		}
		whole := *c
		limit, limited := p.config.Until[d.Name]
		if limited {
			if c.Backups, err = limit.apply(d.Name, c.Backups); err != nil {
				return nil, err
			}
			if disks[i].backups = withChains(c.Backups); len(disks[i].backups) == 0 && len(c.Undescribed) == 0 {
				return nil, refuse(api.NotFound, listHint, "disk %s has no backup from up to %s", d.Name, localTime(limit.Time))
			}
		}
		last := backup.Backup{Origin: p.Origin, DiskID: d.ID, Disk: d.Name}
		if n := len(c.Backups); n > 0 {
			last = c.Backups[n-1]
		}
		if err := whole.CheckNext(last); err != nil && limit.ID == "" { // an older backup must not take the place of an archived one
			m.fail(Failed, err)
			disks[i].backups = nil
		}
		if members[d.ID], catalogs[d.ID] = m, c; len(disks[i].backups) == 0 {
			groups = append(groups, &group{members: []*member{m}})
		}
	}
	for _, c := range chooseCuts(disks) {
		g := &group{lacks: c.lacks}
		for _, b := range c.backups {
			m, all := members[b.DiskID], catalogs[b.DiskID].Backups
			m.backup, m.Backup, m.Taken, m.State = b, b.ShortID(), b.Created, Planned
			for _, x := range all {
				if x.Chain == b.Chain && x.Sequence <= b.Sequence {
					m.bytes += x.Bytes
				}
			}
			if last := all[len(all)-1]; last.Contents != b.Contents && !last.Broken {
				m.note("its later backup %s is not used, because other disks of its plan lack that moment", last)
			}
			g.members = append(g.members, m)
		}
		groups = append(groups, g)
	}
	return groups, nil
}

// withChains returns the backups whose chains have all their manifests.
func withChains(list []backup.Backup) []backup.Backup {
	return slices.DeleteFunc(slices.Clone(list), func(b backup.Backup) bool { return b.Broken })
}

// add compares a group with the new cluster, and adds it to the plan if it is selected.
func (p *Plan) add(g *group) {
	if !slices.ContainsFunc(g.members, func(m *member) bool { return p.selects(m.Name) }) {
		return
	}
	for _, m := range g.members {
		if p.Disks = append(p.Disks, m.DiskReport); p.Drill {
			m.as.ID = drillID(p.here.status.ClusterID, m.backup)
		}
		if p.place(m); m.State != Planned {
			m.bytes = 0
		}
	}
	if slices.ContainsFunc(g.members, func(m *member) bool { return m.State == Planned }) {
		p.groups = append(p.groups, g)
	}
	for _, m := range g.members {
		if err := p.checkWhole(g); err != nil && m.State == Planned {
			m.note("%s", withHint(err))
		}
	}
}

// drillID returns the ID of a disk in a drill. It is the same when the drill is repeated, but not for another backup, so that a later
// drill cannot take the disks of an earlier one for its own.
func drillID(cluster string, b backup.Backup) string {
	id := sha256.Sum256([]byte("drill " + cluster + b.ID))
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:16])
}

// waitingName returns the name that a disk has from its arrival until that of its whole group.
func waitingName(name string) string { return disks.RestoringName(name, name) }

// place decides what is to be done with a disk.
func (p *Plan) place(m *member) {
	m.as.Name = waitingName(m.Name)
	delete(m.as.Labels, disks.UnfinishedKey) // it refers to a restore in the old cluster
	byID, exists := p.here.byID[m.as.ID]
	if p.here.interim[byID.ID].Contents == m.backup.Contents { // `backup restore` may give its last snapshot such a name
		delete(p.here.interim, byID.ID)
	}
	arrived := exists && (byID.Name == m.Name || byID.Name == m.as.Name) && m.State == Planned && p.here.markers[byID.Name].Contents == m.backup.Contents
	foreign := exists && !arrived && byID.Name != p.config.Temporary(m.as.Name, m.backup)
	keep := p.here.stepsToKeep(byID)
	switch byName, named := p.here.byName[m.Name]; {
	case m.State == NoBackup && !exists:
		p.explainNoBackup(m)
	case exists && p.here.isDone(byID):
		m.State, m.Backup, m.Taken, m.Notes, m.Damaged, m.Scheme = Untouched, "", time.Time{}, nil, false, byID.Scheme
		if byID.Name != m.Name && named {
			m.note("it is named %s in this cluster, where %s is another disk", byID.Name, m.Name)
		} else if byID.Name != m.Name {
			m.note("it is named %s in this cluster", byID.Name)
		}
	case m.State == Failed:
	case len(keep) > 0:
		m.fail(Refused, refuse(api.Exists, "if no host has used it, delete that disk with --snapshots, also from the trash; to keep its data as it is, "+
			phrase.And(keep), "it got the name %s before its restore was complete, so it may lack data", byID.Name))
	case foreign && len(byID.Exports) > 0:
		m.fail(Refused, refuse(api.Exists, "keep it; to mark it as finished, give it its final name and delete only its snapshot "+Marker,
			"an unfinished run has restored it as %s, which is exported, so hosts may have written to it", byID.Name))
	case foreign:
		m.fail(Refused, refuse(api.Exists, "repeat that run with the same arguments; or, if no host has used it, delete that disk with --snapshots, "+
			"also from the trash",
			"an unfinished run has restored it as %s, from another backup or under another name", byID.Name))
	case named && byName.ID != m.as.ID && p.Drill:
		m.fail(Refused, refuse(api.Exists, "if an earlier drill has made that disk, delete it, or give --before with the time at which that drill began",
			"the cluster has another disk of this name"))
	case named && byName.ID != m.as.ID:
		m.fail(Refused, refuse(api.Exists, "rename that disk", "the cluster has another disk of this name"))
	case arrived && !byID.Stale:
		m.as.Name, m.bytes, m.Scheme = byID.Name, 0, byID.Scheme
	default:
		p.fit(m)
	}
	if m.State != Planned {
		return
	}
	if m.backup.HasLoss() {
		m.noteLoss(*m.backup.Loss)
	}
	if m.saved.Replica {
		m.note("it was a replica, and returns as an ordinary disk without an export")
	}
	for _, t := range p.exports[m.Name] {
		if len(t.Nodes) > 0 && !slices.ContainsFunc(t.Nodes, p.here.hasNode) && !p.Drill {
			m.note("it cannot be exported: target %s was offered only by %s, which this cluster lacks", t.Name, phrase.Named("node", t.Nodes))
		}
	}
}

func (p *Plan) explainNoBackup(m *member) {
	var stores []string
	for _, x := range p.settings.Plans {
		if slices.Contains(x.Disks, m.Name) {
			stores = append(stores, x.Store)
		}
	}
	switch others := slices.DeleteFunc(slices.Clone(stores), func(name string) bool { return name == p.store.Name }); {
	case len(others) > 0:
		m.note("it was backed up to %s; run this command for that store too", phrase.Named("store", others))
	case len(stores) > 0:
		m.note("it had a plan, but no backup of it has arrived; if the old cluster was itself restored, the origin before it may have one")
	}
}

// checkWhole returns an error if a group must not be exported because a disk of it is missing.
func (p *Plan) checkWhole(g *group) error {
	lacks := slices.Clone(g.lacks)
	for _, m := range g.members {
		if m.State == Refused || m.State == Failed {
			lacks = append(lacks, m.Name)
		}
	}
	if len(lacks) == 0 || p.config.Incomplete {
		return nil
	}
	return refuse(api.Invalid, "--incomplete exports it nevertheless", "it is not exported without %s of the same moment", phrase.Named("disk", lacks))
}

// findOmitted warns of the disks that have backups but are not in the settings, as after an intruder has deleted them. It also
// finds the last upload.
func (p *Plan) findOmitted(ctx context.Context) error {
	stored, err := p.config.Store.Disks(ctx, p.Origin)
	if err != nil {
		return err
	}
	last := make([]backup.Backup, len(stored))
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.SetLimit(listers)
	for i, d := range stored {
		tasks.Go(func() (err error) {
			last[i], err = p.config.Store.LastBackup(ctx, d)
			return err
		})
	}
	if err := tasks.Wait(); err != nil {
		return err
	}
	known := map[string]bool{"": true} // a damaged manifest gives no backup
	for _, d := range p.settings.Disks {
		known[d.ID] = true
	}
	slices.SortFunc(last, func(a, b backup.Backup) int { return b.Stored.Compare(a.Stored) })
	if len(last) > 0 && last[0].Stored.After(p.LastUpload) {
		p.LastUpload = last[0].Stored
	}
	var omitted, newer []string
	for _, b := range last {
		switch text := fmt.Sprintf("%s (last stored %s)", b.Disk, localTime(b.Stored)); {
		case known[b.DiskID]:
		case b.Created.Sub(p.Saved) > time.Second: // Saved is rounded down
			newer = append(newer, text)
		default:
			omitted = append(omitted, text)
		}
	}
	if len(newer) > 0 {
		p.warn("the store also has backups of %s that the cluster got after it saved these settings: %s; `petal backup restore` restores single disks",
			phrase.Count(len(newer), "disk"), phrase.And(phrase.First(5, newer)))
	}
	if len(omitted) > 0 {
		p.warn("the store also has backups of %s that the cluster did not have when it saved these settings: %s; "+
			"if they should not have been deleted, give --before with a time before the deletion",
			phrase.Count(len(omitted), "disk"), phrase.And(phrase.First(5, omitted)))
	}
	return nil
}

// checkAge warns if the settings are much older than a backup that is to be restored with them.
func (p *Plan) checkAge() {
	if at := slices.IndexFunc(p.Disks, func(d *DiskReport) bool { return d.Taken.Sub(p.Saved) > silence }); at >= 0 {
		p.warn("the settings are %s older than the backup of disk %s: the cluster had stopped saving them, or later ones were deleted; "+
			"they may admit hosts and CHAP secrets that were revoked since", phrase.Duration(p.Disks[at].Taken.Sub(p.Saved).Round(time.Hour)), p.Disks[at].Name)
	}
}

func (p *Plan) listByHand() {
	lost := map[string]bool{}
	for _, d := range p.Disks {
		lost[d.Name] = d.State == NoBackup
	}
	for _, t := range p.settings.Targets {
		if len(t.LUNs) > 0 && !slices.ContainsFunc(t.LUNs, func(l api.LUN) bool { return !lost[l.Disk] }) {
			p.ByHand = append(p.ByHand, line("target %s with its rules and CHAP accounts, because this store has no backup of any of its disks", t.Name))
		}
	}
	for _, x := range p.settings.Stores {
		if x.Name != p.store.Name && !p.here.hasStore(x.Name) {
			p.ByHand = append(p.ByHand, line("store %s at %s: add it with `petal backup store add`, and repeat this command to set its plans",
				x.Name, strings.TrimSpace(x.URL+" "+x.Endpoint)))
		}
	}
	for _, text := range p.settings.ByHand {
		p.ByHand = append(p.ByHand, line("%s", text))
	}
}
