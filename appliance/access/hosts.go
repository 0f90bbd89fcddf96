package access

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/phrase"
)

// hosts adds, changes and removes hosts. Each change is one command of the cluster state; see State.HostNamed.
type hosts struct{ *core }

// FindHost returns the named host, or an error of the kind api.NotFound.
func FindHost(s *meta.State, name string) (*exports.InitiatorGroup, error) {
	if h := s.HostNamed(Name(name)); h != nil {
		return h, nil
	}
	return nil, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("host %q: not found", name), Advice: "see `petal host list`; `petal host add` adds a host"}
}

func (a hosts) AddHost(ctx context.Context, h api.NewHost) (api.Host, error) {
	c := api.HostChange{System: h.System, AddInitiators: h.Initiators, AddDisks: h.Disks, Shared: h.Shared, Force: h.Force}
	if err := a.change(ctx, &metapb.ChangeHost{Name: Name(h.Name), Create: true}, c); err != nil {
		return api.Host{}, err
	}
	return a.Host(ctx, h.Name)
}

func (a hosts) ChangeHost(ctx context.Context, name string, c api.HostChange) (api.Host, error) {
	if i := slices.IndexFunc(c.AddDisks, func(d string) bool { return slices.Contains(c.RemoveDisks, d) }); i >= 0 {
		return api.Host{}, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("disk %q: the request both adds and removes it", c.AddDisks[i]),
			Advice: "name it once"}
	}
	if len(c.RequireCHAP) > 0 {
		if err := a.admit.CheckHost(ctx, name); err != nil {
			return api.Host{}, err
		}
		if reflect.DeepEqual(c, api.HostChange{RequireCHAP: c.RequireCHAP}) { // the request only asks
			return a.Host(ctx, name)
		}
	}
	if err := a.change(ctx, &metapb.ChangeHost{Name: Name(name)}, c); err != nil {
		return api.Host{}, err
	}
	return a.Host(ctx, name)
}

func (a hosts) RemoveHost(ctx context.Context, name string, force bool) error {
	return a.change(ctx, &metapb.ChangeHost{Name: Name(name), Delete: true}, api.HostChange{Force: force})
}

// change completes a command from a request, checks whom it would lock out, and submits it.
func (a hosts) change(ctx context.Context, cmd *metapb.ChangeHost, c api.HostChange) (err error) {
	if cmd.Add, err = Names(c.AddInitiators); err != nil {
		return err
	}
	if cmd.Remove, err = Names(c.RemoveInitiators); err != nil {
		return err
	}
	if err := a.node.Sync(ctx); err != nil { // a disk may have just been created through another node
		return apierr.From(err)
	}
	before := a.node.State()
	if !cmd.Create {
		if _, err := FindHost(before, cmd.Name); err != nil {
			return err
		}
	}
	if err := checkHostCanUse(before, cmd.Name, c.System, c.AddDisks); err != nil {
		return err
	}
	if err := before.CheckSupported(change.OwnedDisks); err != nil && c.RenewCHAP { // older nodes would go on accepting copies of the secret
		return apierr.From(err)
	}
	cmd.System, cmd.Take, cmd.NewSecret = c.System, c.RemoveDisks, c.RenewCHAP
	if cmd.Give, err = a.gifts(ctx, before, cmd, c); err != nil {
		return err
	}
	// A host that is switched off or cut off may come back, and resend its writes to a LUN that it has lost.
	cmd.InUse = true
	if !c.Force {
		if err := a.checkNobodyLockedOut(ctx, before, cmd); err != nil {
			return err
		}
		if err := a.checkMayReturn(ctx, before, cmd); err != nil {
			return err
		}
	}
	if cmd.Delete {
		if err := a.checkNoSecretReturns(before, cmd); err != nil {
			return err
		}
	}
	if c.Shared {
		if err := a.writeThrough(ctx, before, c.AddDisks); err != nil {
			return err
		}
	}
	err = a.node.Targets.ChangeHost(ctx, cmd)
	if err := a.Commit(ctx, err, "host changed", "host", cmd.Name, "removed", cmd.Delete); err != nil {
		return err
	}
	a.warnAboutChange(ctx, before, cmd, c.AddDisks)
	if cmd.NewSecret {
		a.admit.UpdateReplicas(ctx, a.node.State().Replications()...) // the host may have had any of their disks
	}
	return nil
}

// checkNoSecretReturns refuses to remove a host if a target would keep an account with a secret that only this host knows to be replaced.
func (a hosts) checkNoSecretReturns(s *meta.State, cmd *metapb.ChangeHost) error {
	after, _ := s.Apply(meta.Command(cmd)) // the proposal reports an error
	for _, t := range after.Targets() {
		for _, u := range t.Users {
			if after != s && a.node.Targets.ReplacedBy(s, t.Name, u) == cmd.Name {
				return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("host %q: without it, its replaced secret would work again at %s", cmd.Name, t.Name),
					Advice: fmt.Sprintf("give %s another secret with `petal target chap`, or delete that target", SomeNames([]string{u.Who}))}
			}
		}
	}
	return nil
}

// writeThrough turns off the write cache of disks that several hosts are going to use.
func (a hosts) writeThrough(ctx context.Context, s *meta.State, names []string) error {
	for _, name := range names {
		if d := s.Disk(name); d.WriteBack {
			if _, err := a.node.UpdateDisk(meta.BindNames(ctx, d), name, cluster.DiskChange{WriteBack: new(false)}); err != nil {
				return apierr.From(err)
			}
		}
	}
	return nil
}

// UpdateReplicas starts a transfer of replications, because only a transfer tells the other cluster of a replaced secret. It skips
// those that the caller's token does not reach, and all of them if no secret has ever been replaced.
func (a Admission) UpdateReplicas(ctx context.Context, replications ...*plans.Replication) {
	s, who := a.node.State(), server.CallerOf(ctx)
	if len(s.ReplacedSecrets()) == 0 {
		return
	}
	for _, x := range replications {
		d := s.DiskByID(x.Disks[0])
		if d == nil || d.Replica || who.Narrow() && !a.Scope(who).Includes(server.Disk, d.Name) {
			continue
		}
		if _, err := a.ReplicateNow(ctx, d.Name); err != nil {
			api.Warn(ctx, fmt.Sprintf("the replica of disk %s may have a replaced secret until its next transfer, which cannot start now: %v", d.Name, err))
		}
	}
}

// gifts chooses a target for each disk that the host gets. If the secret is renewed, it adds the host's other targets.
func (a hosts) gifts(ctx context.Context, s *meta.State, cmd *metapb.ChangeHost, c api.HostChange) (out []*metapb.ChangeHost_Gift, _ error) {
	held, who := s.LUNsOfHost(cmd.Name), server.CallerOf(ctx)
	host := &exports.InitiatorGroup{Name: cmd.Name, Initiators: append(s.Initiators(cmd.Name), cmd.Add...)}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(c.AddDisks))) {
		d := s.Disk(name)
		if d == nil {
			return nil, apierr.NoDisk(name)
		}
		target := a.admit.ownTarget(s, name, d)
		i := slices.IndexFunc(held, func(x exports.HostLUN) bool { return x.Disk == d.ID })
		if i >= 0 {
			target = held[i].Target.Name
		} else if exports := s.Exports(d.ID); len(exports) > 0 {
			target = exports[0].Target
		}
		if who.Narrow() && !a.Scope(who).Includes(server.Target, target) {
			return nil, server.NeedsWideToken(fmt.Sprintf("exporting disk %s through a target that has disks of others", name), who)
		}
		if err := s.CheckSoleWriter(host, d, target); err != nil && i < 0 && !c.Shared {
			return nil, apierr.From(err)
		}
		out = append(out, &metapb.ChangeHost_Gift{Disk: name, Target: target, RequireChap: slices.Contains(c.RequireCHAP, name),
			Exclusive: !c.Shared && s.Supports(change.OwnedDisks)})
	}
	for _, x := range held {
		if name := s.DiskByID(x.Disk).Name; cmd.NewSecret && !slices.Contains(cmd.Take, name) && x.Target.Account(cmd.Name).Enabled() {
			out = append(out, &metapb.ChangeHost_Gift{Disk: name, Target: x.Target.Name})
		}
	}
	return out, nil
}

// openAt reports whether any initiator can use a disk at a target without a secret. t may be nil.
func openAt(t *exports.Target, d *disks.Disk) bool {
	return t != nil && len(t.ACL) == 0 && !t.NeedsCHAP() &&
		slices.ContainsFunc(t.LUNs, func(l exports.LUN) bool { return l.Disk == d.ID && len(l.Mask) == 0 })
}

// checkNobodyLockedOut returns an error if the command would take a disk from an initiator that may have it mounted. Like
// checkUnused, it does not block logins.
func (a hosts) checkNobodyLockedOut(ctx context.Context, s *meta.State, cmd *metapb.ChangeHost) error {
	members := s.Initiators(cmd.Name)
	for _, g := range cmd.Give {
		if !openAt(s.Target(g.Target), s.Disk(g.Disk)) {
			continue
		}
		stranger := func(name string) bool { return !slices.Contains(members, name) && !slices.Contains(cmd.Add, name) }
		if err := a.checkLogins(ctx, g.Disk, g.Target, stranger,
			fmt.Sprintf("to let them keep the disk, first list them with `petal target acl %s --add`", g.Target)); err != nil {
			return err
		}
	}
	after, _ := s.Apply(meta.Command(&metapb.ChangeHost{Name: cmd.Name, Take: cmd.Take, Delete: cmd.Delete})) // the proposal reports an error
	askNodes := sync.OnceValues(func() (cluster.SessionCount, error) { return a.node.Sessions.Count(ctx) })
	for _, x := range s.LUNsOfHost(cmd.Name) {
		disk, losers := s.DiskByID(x.Disk).Name, cmd.Remove
		if cmd.Delete || slices.Contains(cmd.Take, disk) {
			losers = members
		}
		if len(losers) == 0 {
			continue
		}
		loses := func(name string) bool { return slices.Contains(losers, name) }
		if err := a.checkLogins(ctx, disk, x.Target.Name, loses, "unmount the disk on the host and log out first"); err != nil {
			return err
		}
		count, err := askNodes()
		if err != nil {
			return apierr.From(err)
		}
		step := unmapping
		if slices.Contains(TargetsOf(after, x.Disk), x.Target.Name) {
			step = exclusion
		}
		if err := absentFrom(s, []string{x.Target.Name}, count).check(fmt.Sprintf("disk %q", disk), harmOfUnmap, step); err != nil {
			return err
		}
	}
	return nil
}

// checkLogins returns an error if an initiator that loses a disk is logged in to its target, or if a node does not answer.
func (a hosts) checkLogins(ctx context.Context, disk, target string, loses func(initiator string) bool, advice string) error {
	in, err := a.node.Sessions.Logins(ctx, target)
	if err != nil {
		return apierr.From(err)
	}
	var losers []string
	for _, names := range in.At {
		losers = append(losers, slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !loses(name) })...)
	}
	slices.Sort(losers)
	var why string
	code := api.HasSessions
	switch losers = slices.Compact(losers); {
	case len(losers) > 0:
		why = fmt.Sprintf("%s %s logged in to its target, and would lose the disk", SomeNames(losers), phrase.Pick(len(losers), "is", "are"))
	case len(in.Silent) > 0:
		code = api.NodeSilent
		why, advice = "it may be in use at "+NodeList(a.node.State(), in.Silent)+", which did not answer", "check that with `petal node list`"
	default:
		return nil
	}
	return &api.Error{Kind: api.InUse, Code: code, Message: fmt.Sprintf("disk %q: %s", disk, why), Advice: advice + ", or use --force: " + HarmOfRemoval}
}

// SomeNames lists initiators and groups in a message. An initiator chooses its name, so the name is quoted, and cannot
// contain the backquotes that mark a command.
func SomeNames(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = strings.ReplaceAll(strconv.Quote(name), "`", `\x60`)
	}
	return phrase.Some(quoted)
}

// warnAboutChange reports the effects of a command that its request does not name. given lists the disks that the
// request adds.
func (a hosts) warnAboutChange(ctx context.Context, before *meta.State, cmd *metapb.ChangeHost, given []string) {
	after := a.node.State()
	warnAboutLostDisks(ctx, before, after, cmd.Name)
	host := after.HostNamed(cmd.Name)
	if host == nil {
		return
	}
	for _, other := range after.InitiatorGroups() {
		both := slices.DeleteFunc(slices.Clone(cmd.Add), func(name string) bool { return !slices.Contains(other.Initiators, name) })
		if other.System != "" && other != host && len(both) > 0 && !server.CallerOf(ctx).Narrow() {
			api.Warn(ctx, fmt.Sprintf("%s also belongs to host %s; if these are two machines, give each its own initiator name", SomeNames(both), other.Name))
		}
	}
	if cmd.NewSecret {
		api.Warn(ctx, fmt.Sprintf("host %s needs its new secret at its next login, also after a lost connection: "+
			"log it out when you can, remove its stored logins on Windows, and run `petal host script %[1]s`", host.Name))
	}
	for _, x := range after.LUNsOfHost(host.Name) {
		d := after.DiskByID(x.Disk)
		if slices.Contains(given, d.Name) {
			a.warnAboutGift(ctx, before, host, d, x)
		}
		if problem := lunProblem(after, host.System, x.Target, x.LUN); problem != "" && (cmd.System != "" || slices.Contains(given, d.Name)) {
			api.Warn(ctx, problem)
		}
	}
	a.warnAboutOldSessions(ctx, before, after, host)
}

// warnAboutOldSessions reports the machines that are logged in to a target at which they now need the host's account.
// Their sessions continue, so the loss of access would otherwise show only at the next restart of a node.
func (a hosts) warnAboutOldSessions(ctx context.Context, before, after *meta.State, host *exports.InitiatorGroup) {
	sessions, _ := a.sessionsByInitiator(ctx) // the response also lists the sessions, and reports the error
	members := before.Initiators(host.Name)
	for _, t := range after.TargetsNaming(host.Name) {
		old := before.Target(t.Name)
		if old == nil || !t.Account(host.Name).Enabled() {
			continue
		}
		names := slices.DeleteFunc(slices.Clone(host.Initiators), func(name string) bool {
			unchanged := t.Account(name).Enabled() || old.Account(host.Name).Enabled() && slices.Contains(members, name)
			return unchanged || !slices.ContainsFunc(sessions[name], func(s api.NodeSession) bool { return s.Target == t.Name })
		})
		if len(names) > 0 {
			api.Warn(ctx, fmt.Sprintf("%s %s logged in to %s without the host's CHAP account, and will lose access with the next lost connection: "+
				"unmount the disks, log out, remove the stored logins on Windows, and run the host's script",
				SomeNames(names), phrase.Pick(len(names), "is", "are"), t.Name))
		}
	}
}

func (a hosts) warnAboutGift(ctx context.Context, before *meta.State, host *exports.InitiatorGroup, d *disks.Disk, x exports.HostLUN) {
	warn := func(format string, args ...any) { api.Warn(ctx, fmt.Sprintf(format, args...)) }
	t := x.Target
	if openAt(before.Target(t.Name), d) {
		warn("disk %s was open to every initiator; now only host %s may use it", d.Name, host.Name)
	}
	if !t.NeedsCHAP() {
		warn("host %s uses disk %s without CHAP, because an account would lock out the other initiators of target %s", host.Name, d.Name, t.Name)
	}
	if before.Target(t.Name) == nil && len(t.Subnets) > 0 {
		warn("disk %s can be used only from %s, as its stored access rules say; `petal target acl %s --subnet` changes that",
			d.Name, phrase.Some(subnetTexts(t.Subnets)), t.Name)
	}
	if d.WriteBack && host.System != api.ESXi && len(host.Initiators) > 1 {
		warn("disk %s is write-back; if several machines use it at the same time, run `petal disk set %[1]s --write through`", d.Name)
	}
	if len(before.Exports(d.ID)) == 0 {
		a.warnMistaken(ctx, t.Name, d.Name)
	}
}

// warnAboutLostDisks reports the disks that a host has lost, if they are no longer exported, or if its initiators can
// still use them under another name.
func warnAboutLostDisks(ctx context.Context, before, after *meta.State, host string) {
	var unexported, reachable []string
	kept, members := after.LUNsOfHost(host), before.Initiators(host)
	for _, x := range before.LUNsOfHost(host) {
		d := after.DiskByID(x.Disk)
		if d == nil || slices.ContainsFunc(kept, func(y exports.HostLUN) bool { return y.Disk == x.Disk }) {
			continue
		}
		admits := func(g *exports.Guard) bool {
			return slices.ContainsFunc(after.Initiators(g.ACL...), func(name string) bool { return slices.Contains(members, name) })
		}
		if len(after.Exports(d.ID)) == 0 {
			unexported = append(unexported, d.Name)
		} else if slices.ContainsFunc(after.Guards(d.ID), admits) {
			reachable = append(reachable, d.Name)
		}
	}
	if n := len(unexported); n > 0 {
		api.Warn(ctx, fmt.Sprintf("%s had no other host, and %s no longer exported; the data stays",
			phrase.Named("disk", unexported), phrase.Pick(n, "is", "are")))
	}
	if len(reachable) > 0 {
		api.Warn(ctx, fmt.Sprintf("another group or target still admits initiators of host %s to %s; see `petal target list`",
			host, phrase.Named("disk", reachable)))
	}
}
