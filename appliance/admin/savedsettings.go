package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/access"
	"petal/appliance/api"
	"petal/appliance/export"
	"petal/appliance/health"
	"petal/appliance/rebuild"
	"petal/appliance/transfer"
	"petal/cluster/meta"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/phrase"
)

// SavedSettings implements transfer.SettingsSource. TestEverySettingIsSaved lists what it leaves out.
func (a backups) SavedSettings(s *meta.State) (*rebuild.Settings, error) {
	out := &rebuild.Settings{Format: rebuild.Format, ClusterID: meta.UUID(s.ClusterID()), Name: s.Name(), IQNBase: a.process.Config().ISCSI.IQNBase,
		Encrypted: s.RequiresEncryption(), TrashKeep: uint64(s.TrashSettings().Keep / time.Second), LockLimit: uint64(s.LockLimit() / time.Second),
		ByHand: unsavedSettings(s)}
	for _, n := range s.DataNodes() {
		out.Nodes = append(out.Nodes, rebuild.Node{ID: uint32(n.ID), Name: n.Name, Portals: export.Addresses(n)})
	}
	for _, d := range s.Disks() {
		if d.Copy != nil || disks.IsPart(d.Name) || disks.IsRestoring(d.Name) {
			continue
		}
		saved, err := a.savedDisk(s, d)
		if err != nil {
			return nil, err
		}
		out.Disks = append(out.Disks, saved)
	}
	savePlans(s, out)
	return out, a.saveAccess(s, out)
}

// MeasureDisks implements transfer.SettingsSource.
func (a backups) MeasureDisks(ctx context.Context, s *meta.State, out *rebuild.Settings) {
	stored := a.stored(ctx, 0)
	for i, d := range out.Disks {
		out.Disks[i].Used = stored(s.Disk(d.Name).Family, 0)
	}
}

func (a backups) savedDisk(s *meta.State, d *disks.Disk) (rebuild.Disk, error) {
	out := rebuild.Disk{Size: d.Size, Created: d.Created, Replica: d.Replica, RestoredDisk: transfer.SettingsOf(s, d)}
	if lock := s.AutoLockOf(d.ID); lock != nil {
		out.AutoLock = uint64(lock.For / time.Second)
	}
	if len(s.Exports(d.ID)) > 0 {
		return out, nil
	}
	rules, _, err := a.node.Targets.GuardOf(s, d)
	if rules != nil {
		out.Rules = &api.SavedGuard{Name: d.Name, SavedRules: access.SavedRules(s, rules), Closed: rules.Closed}
	}
	return out, err
}

func (a backups) saveAccess(s *meta.State, out *rebuild.Settings) error {
	for _, g := range s.InitiatorGroups() {
		out.Groups = append(out.Groups, api.SavedGroup{Name: g.Name, Initiators: g.Initiators, System: g.System})
	}
	for _, t := range s.Targets() {
		rules, err := a.node.Targets.RulesOf(t)
		if err != nil {
			return err
		}
		out.Targets = append(out.Targets, api.SavedTarget{Name: t.Name, SavedRules: access.SavedRules(s, rules), LUNs: savedLUNs(s, t), WithDisk: t.WithDisk})
	}
	account, err := a.node.Targets.DecryptCHAP("", s.Discovery())
	if s.Discovery().Enabled() {
		out.Discovery = new(api.CHAPAccount(account))
	}
	return err
}

func savedLUNs(s *meta.State, t *exports.Target) (out []api.LUN) {
	for _, l := range t.LUNs {
		out = append(out, api.LUN{Number: l.Number, Disk: s.DiskByID(l.Disk).Name, Initiators: l.Mask})
	}
	return out
}

// savePlans saves the settings that are in effect. A weaker one that is still pending is dropped.
func savePlans(s *meta.State, out *rebuild.Settings) {
	for _, x := range s.BackupStores() {
		out.Stores = append(out.Stores, describeStore(x))
	}
	for _, x := range s.BackupPlans() {
		out.Plans = append(out.Plans, rebuild.BackupPlan{Policy: x.Policy, NewBackupPlan: api.NewBackupPlan{Disks: health.DiskNames(s, x.Disks),
			Store: x.Store, Every: uint64(x.Every / time.Second), At: health.TimeOfDay(x.Schedule), Zone: x.Zone,
			Keep: uint64(x.KeepFor / time.Second), Lock: x.Lock}})
	}
	for _, x := range s.Schedules() {
		schedule := describeSchedule(s, x, time.Time{})
		schedule.Pending, schedule.Last, schedule.Error = nil, nil, ""
		out.Schedules = append(out.Schedules, schedule)
	}
	for _, x := range health.Policies(s, time.Now()) {
		x.Add = x.Unmatched
		out.Policies = append(out.Policies, x.NewPolicy)
	}
}

// unsavedSettings describes what an administrator must set again after a restore, without secrets.
func unsavedSettings(s *meta.State) (out []string) {
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	for _, t := range s.Access() {
		limits := []string{"role " + t.Role}
		if t.Host != "" {
			limits = append(limits, "host "+t.Host)
		}
		if t.Prefix != "" {
			limits = append(limits, "prefix "+t.Prefix)
		}
		if t.Quota != 0 {
			limits = append(limits, "quota "+phrase.Size(t.Quota))
		}
		add("access token %s (%s): `petal auth token create`, and give the new token to its user", t.Name, strings.Join(limits, ", "))
	}
	for _, d := range s.Disks() {
		if (disks.IsPart(d.Name) || disks.IsRestoring(d.Name)) && len(s.Exports(d.ID))+len(s.BackupPlansOf(d.ID)) > 0 {
			add("disk %s, which was in use under a temporary name: `petal backup restore` with its ID %s, if it has a backup", d.Name, meta.UUID(d.ID))
		}
	}
	for _, u := range s.People().Users() {
		add("user %s (role %s): `petal auth user add`", u.Name, u.Role)
	}
	if s.People().OpenID != nil {
		add("logins through OpenID Connect: `petal auth oidc set`")
	}
	if _, set := s.DestinationOf("mail"); set {
		add("alerts by mail: `petal cluster notify mail`")
	}
	if _, set := s.DestinationOf("webhook"); set {
		add("alerts to a webhook: `petal cluster notify webhook`")
	}
	for _, x := range s.Replications() {
		add("the replication of %s to %s: `petal replicate set`", phrase.Named("disk", health.DiskNames(s, x.Disks)), phrase.And(x.To))
	}
	if permille := s.TimesPermille(); !slices.Contains([]uint32{0, 1000}, permille) {
		add("the time scale %g, on which the timeouts of hosts depend: `petal cluster set --time-scale`", float64(permille)/1000)
	}
	if now, usual := s.Scrub(), new(meta.State).Scrub(); now.Every != usual.Every || now.Rate != usual.Rate || now.From != now.Until {
		add("the interval, the rate and the hours of scrubs: `petal cluster scrub set`")
	}
	return out
}
