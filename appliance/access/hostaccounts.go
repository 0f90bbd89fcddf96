package access

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/apierr"
	"petal/appliance/internal/lists"
	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/phrase"
)

// Admission gives the targets of a disk the protection that the disk or its hosts have.
//
// A host that gets a disk by any command also gets its CHAP account at the disk's target. A new target is created with
// the accounts (protectHosts). An existing one gets them before the change that admits the host (admitHosts), so an
// interruption never leaves the disk without them. As with `petal host add`, a target gets no account that would lock
// out other initiators; warnWithoutCHAP reports that case.
type Admission struct{ *core }

// visibleHosts returns the hosts that the caller may name.
func (a Admission) visibleHosts(ctx context.Context, s *meta.State) []*exports.InitiatorGroup {
	who := server.CallerOf(ctx)
	return slices.DeleteFunc(s.InitiatorGroups(), func(g *exports.InitiatorGroup) bool {
		return g.System == "" || who.Narrow() && !a.Scope(who).Includes(server.Host, g.Name)
	})
}

// asHosts replaces initiators in a list with the name of their host, if the list has all initiators of that host.
func (a Admission) asHosts(ctx context.Context, s *meta.State, names []string) []string {
	for _, h := range a.visibleHosts(ctx, s) {
		if len(h.Initiators) > 0 && containsAll(names, h.Initiators) {
			names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == h.Name || slices.Contains(h.Initiators, name) })
			names = append(names, h.Name)
		}
	}
	return names
}

func containsAll(list, names []string) bool {
	return lists.Every(names, func(name string) bool { return slices.Contains(list, name) })
}

// covered reports whether the accounts of the given hosts would let all initiators and groups of a list log in.
func covered(s *meta.State, names, hosts []string) bool {
	members := s.Initiators(hosts...)
	return lists.Every(names, func(name string) bool { return slices.Contains(hosts, name) || slices.Contains(members, name) })
}

// hostAccounts returns the accounts of some hosts.
func (a Admission) hostAccounts(ctx context.Context, hosts []string) (_ map[string]grant.Account, err error) {
	accounts := map[string]grant.Account{}
	for _, host := range hosts {
		if accounts[host], err = a.node.Targets.HostAccount(ctx, host); err != nil {
			return nil, apierr.From(err)
		}
	}
	return accounts, nil
}

// KeepSecrets precedes the deletion of a disk. A host that petal 0.4 has added has its secret only at its targets, and would lose it with the last.
func (a Admission) KeepSecrets(ctx context.Context, d *disks.Disk) error {
	s := a.node.State()
	for _, target := range TargetsOf(s, d.ID) {
		for _, u := range s.Target(target).Users {
			if h := s.HostNamed(u.Who); h != nil && len(h.Secret.Encrypted) == 0 {
				if _, err := a.node.Targets.HostAccount(ctx, h.Name); err != nil {
					return apierr.From(err)
				}
			}
		}
	}
	return nil
}

// protectHosts returns the rules for exporting a disk through a target. g holds the rules that the disk inherits. If g is
// nil, the disk is for the given initiators, and the result is nil unless they are hosts. If the target exists,
// protectHosts adds the hosts' accounts to it instead.
func (a Admission) protectHosts(ctx context.Context, target string, initiators []string, g *grant.Rules) (*grant.Rules, error) {
	s, rules := a.node.State(), grant.Rules{Initiators: initiators}
	if g != nil {
		rules = *g
	}
	switch t := s.Target(target); {
	case target == "" || rules.Closed, t != nil && (len(initiators) > 0 || len(rules.Accounts) > 0): // the cluster checks the target
		return g, nil
	case t != nil:
		return g, a.admitHostsToLUN(ctx, t, exports.LUN{Mask: rules.Initiators})
	case len(rules.Accounts) > 0:
		return g, nil
	}
	rules.Initiators = a.asHosts(ctx, s, rules.Initiators)
	hosts := slices.DeleteFunc(slices.Clone(rules.Initiators), func(name string) bool { return s.HostNamed(name) == nil })
	if len(hosts) == 0 || len(hosts) > exports.MaxUsers || !covered(s, rules.Initiators, hosts) {
		return g, nil
	}
	var err error
	if rules.Accounts, err = a.hostAccounts(ctx, hosts); err != nil {
		return nil, err
	}
	noteAccounts(ctx, target, hosts)
	return &rules, nil
}

func noteAccounts(ctx context.Context, target string, hosts []string) {
	api.Warn(ctx, fmt.Sprintf("target %s needs the CHAP %s of %s; `petal host script %s` prints the script that connects the host",
		target, phrase.Pick(len(hosts), "account", "accounts"), phrase.Named("host", hosts), hosts[0]))
}

// admitHostsToLUN is admitHosts for a LUN that is about to be added to a target, or to get another mask.
func (a Admission) admitHostsToLUN(ctx context.Context, t *exports.Target, l exports.LUN) error {
	others := slices.DeleteFunc(slices.Clone(t.LUNs), func(x exports.LUN) bool { return x.Disk == l.Disk })
	next := *t
	next.LUNs = append(slices.Clone(others), l)
	return a.admitHosts(ctx, t, &next, others)
}

// admitHosts adds the accounts of the hosts that will get a disk when the target t changes to next. The argument
// "others" lists the LUNs that the change is not about. An account must not change who can use them, or how.
func (a Admission) admitHosts(ctx context.Context, t, next *exports.Target, others []exports.LUN) error {
	s := a.node.State()
	hosts := slices.DeleteFunc(s.NewHosts(next, t), func(host string) bool { return s.Reaches(next, host, others) })
	if len(hosts) == 0 || !t.NeedsCHAP() && (len(others) > 0 || !covered(s, next.Named(), hosts)) {
		return nil
	}
	accounts, err := a.hostAccounts(ctx, hosts)
	if err != nil {
		return err
	}
	noteAccounts(ctx, t.Name, hosts)
	return a.addAccounts(ctx, t, accounts)
}

// addAccounts sets accounts of a target, by owner. The key "" stands for the target's own account.
func (a Admission) addAccounts(ctx context.Context, t *exports.Target, accounts map[string]grant.Account) (err error) {
	for _, who := range slices.Sorted(maps.Keys(accounts)) {
		if who == "" {
			err = a.node.Targets.SetCHAP(ctx, t.Name, accounts[who])
		} else {
			err = a.node.Targets.SetCHAPUser(ctx, t.Name, who, accounts[who])
		}
		if err != nil {
			return apierr.From(err)
		}
	}
	a.warnAboutLogins(ctx, t)
	return nil
}

// warnWithoutCHAP reports the hosts that the rules of a target admit to a disk, but that have no account of their own
// there. If the argument disk is not empty, it checks only that disk. The event includes hosts that the caller may not name.
// Every request that gives a disk to a host ends here, so it also calls warnUnusable.
func (a Admission) warnWithoutCHAP(ctx context.Context, target, disk string) {
	s := a.node.State()
	t := s.Target(target)
	if t == nil {
		return
	}
	a.WarnUnusable(ctx, target, disk)
	var hosts []string
	visible := a.visibleHosts(ctx, s)
	for _, h := range s.InitiatorGroups() {
		if h.System == "" {
			continue
		}
		var disks []string
		for _, l := range t.LUNs {
			names := l.Mask
			if len(names) == 0 {
				names = t.ACL
			}
			named := slices.ContainsFunc(names, func(name string) bool { return name == h.Name || slices.Contains(h.Initiators, name) })
			if name := s.DiskByID(l.Disk).Name; named && (disk == "" || name == disk) && s.Reaches(t, h.Name, []exports.LUN{l}) {
				disks = append(disks, name)
			}
		}
		if len(disks) > 0 && slices.ContainsFunc(h.Initiators, func(name string) bool { return len(s.AccountsOf(t, name)) == 0 }) {
			if hosts = append(hosts, h.Name); !slices.Contains(visible, h) {
				continue
			}
			result := "any machine that takes its initiator name can use the data"
			if t.NeedsCHAP() {
				result = "it cannot log in"
			}
			api.Warn(ctx, fmt.Sprintf("host %s has no CHAP account for %s, so %s; `petal host set %[1]s --add-disk %[4]s` adds one, "+
				"unless that would lock out other initiators", h.Name, phrase.Named("disk", disks), result, disks[0]))
		}
	}
	if len(hosts) > 0 {
		a.RecordWarning(ctx, "target.host-without-chap", change.AboutName("target", target),
			fmt.Sprintf("target %s has disks for %s, but no CHAP account; see `petal host show %s`", target, phrase.Named("host", hosts), hosts[0]))
	}
}

// warnAboutLogins reports the initiators that are logged in to a target, and whose accounts have changed since it had
// the settings old. Their sessions continue, so they would otherwise notice only when they have to log in again.
func (a Admission) warnAboutLogins(ctx context.Context, old *exports.Target) {
	s := a.node.State()
	t := s.Target(old.Name)
	if t == nil || !t.NeedsCHAP() {
		return
	}
	accounts := func(t *exports.Target, initiator string) (out []grant.Account) {
		for _, u := range s.AccountsOf(t, initiator) {
			account, _ := a.node.Targets.DecryptCHAPUser(t.Name, u) // an unreadable account differs from every new one
			out = append(out, account)
		}
		return out
	}
	in, err := a.node.Sessions.Logins(ctx, t.Name)
	var names []string
	for _, at := range in.At {
		names = append(names, at...)
	}
	slices.Sort(names)
	names = slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		was, is := accounts(old, name), accounts(t, name)
		return len(was) > 0 && lists.Every(was, func(x grant.Account) bool { // a host that does not verify the target can still log in
			return slices.Contains(is, x) || x.MutualUser == "" && slices.ContainsFunc(is, func(y grant.Account) bool {
				return y.User == x.User && y.Secret == x.Secret
			})
		})
	})
	if len(names) > 0 {
		api.Warn(ctx, fmt.Sprintf("%s %s logged in to %s without the CHAP account that it now needs; the next login will fail, "+
			"also after a lost connection or the restart of a node: give the account to the host now, and log it in again",
			SomeNames(names), phrase.Pick(len(names), "is", "are"), t.Name))
	} else if err != nil || len(in.Silent) > 0 {
		api.Warn(ctx, fmt.Sprintf("not all nodes have listed their sessions; "+
			"a host that is logged in to %s needs the present account at its next login", t.Name))
	}
}
