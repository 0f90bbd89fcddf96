package appliance

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"petal/appliance/api"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/target"
)

// The limits of a CHAP secret: at least 96 bits (RFC 7143 section 12.1.4), and no more than every
// initiator can store.
const (
	minSecret = 12
	maxSecret = 255
)

func (a *appliance) Targets(context.Context) ([]api.Target, error) {
	state, sessions := a.node.State(), a.sessionsOf()
	out := []api.Target{}
	for _, t := range state.Targets() {
		out = append(out, describeTarget(state, t, sessions))
	}
	return out, nil
}

// targetName returns the stored form of a target's name. People may type capitals (RFC 3722).
func targetName(name string) string { return strings.ToLower(strings.TrimSpace(name)) }

func (a *appliance) Target(_ context.Context, name string) (api.Target, error) {
	state := a.node.State()
	t, err := targetIn(state, name)
	if err != nil {
		return api.Target{}, err
	}
	return describeTarget(state, t, a.sessionsOf()), nil
}

func describeTarget(state *meta.State, t *meta.Target, sessions map[string]int) api.Target {
	out := api.Target{Name: t.Name, LUNs: []api.LUN{}, Initiators: append([]string{}, t.ACL...), Sessions: sessions[t.Name], CHAP: describeCHAP(t.CHAP),
		PortalGroups: t.PortalGroups}
	for _, u := range t.Users {
		out.Users = append(out.Users, api.CHAPUser{For: u.Who, CHAP: describeCHAP(u.CHAP)})
	}
	for _, p := range t.Subnets {
		out.Subnets = append(out.Subnets, p.String())
	}
	for _, id := range t.Nodes {
		out.Nodes = append(out.Nodes, state.NameOf(id))
	}
	for _, l := range t.LUNs {
		name := uuid(l.Disk)
		if d := state.DiskByID(l.Disk); d != nil {
			name = d.Name
		}
		out.LUNs = append(out.LUNs, api.LUN{Number: l.Number, Disk: name, Initiators: l.Mask})
	}
	return out
}

func describeCHAP(c meta.CHAP) api.CHAP { return api.CHAP{User: c.User, MutualUser: c.MutualUser} }

// afterChange returns the target after a change.
func (a *appliance) afterChange(ctx context.Context, name, what string, err error) (api.Target, error) {
	if err := a.changed(ctx, err); err != nil {
		return api.Target{}, err
	}
	a.log.Info("target changed", "target", name, "what", what)
	return a.Target(ctx, name)
}

// afterAccessChange is afterChange for a change that may open disks to every initiator.
func (a *appliance) afterAccessChange(ctx context.Context, name, what string, err error) (api.Target, error) {
	if err == nil {
		warnOpen(ctx, a.node.State(), name, "")
	}
	return a.afterChange(ctx, name, what, err)
}

func (a *appliance) CreateTarget(ctx context.Context, name string) (api.Target, error) {
	name = targetName(name)
	return a.afterChange(ctx, name, "created", a.node.CreateTarget(ctx, name))
}

func (a *appliance) DeleteTarget(ctx context.Context, name string, force bool) error {
	name = targetName(name)
	t, inUse, err := a.checkTargetUnused(ctx, name, force)
	if err != nil {
		return err
	}
	for _, l := range t.LUNs {
		if err := a.node.UnmapLUN(ctx, name, l.Number, inUse); err != nil {
			return a.changed(ctx, err)
		}
	}
	if err := a.changed(ctx, a.node.DeleteTarget(ctx, name)); err != nil {
		return err
	}
	a.log.Info("target deleted", "target", name, "force", force)
	return nil
}

// checkTargetUnused returns a target if no initiator uses it, or in any case with force. inUse
// says that hosts may go on using it.
func (a *appliance) checkTargetUnused(ctx context.Context, name string, force bool) (t api.Target, inUse bool, err error) {
	t, err = a.Target(ctx, name)
	if inUse = force; err == nil && !force {
		inUse, err = a.checkUnused(ctx, fmt.Sprintf("target %q", name), func(*meta.State) []string { return []string{name} })
	}
	return t, inUse, err
}

func (a *appliance) MapLUN(ctx context.Context, name string, lun *uint16, disk string, initiators ...string) (api.Target, error) {
	name = targetName(name)
	mask, err := a.hostList(ctx, initiators)
	if err != nil {
		return api.Target{}, err
	}
	before := a.node.State()
	if _, err = a.node.MapLUN(ctx, name, disk, lun, mask...); err == nil {
		warnNotApplied(ctx, before, a.node.State(), name, disk)
		a.warnMistaken(ctx, name, disk)
	}
	return a.afterChange(ctx, name, "mapped "+disk, err)
}

func (a *appliance) UnmapLUN(ctx context.Context, name string, lun uint16, force bool) error {
	name = targetName(name)
	_, inUse, err := a.checkTargetUnused(ctx, name, force)
	if err != nil {
		return err
	}
	_, err = a.afterChange(ctx, name, fmt.Sprintf("unmapped %d", lun), a.node.UnmapLUN(ctx, name, lun, inUse))
	return err
}

func (a *appliance) SetACL(ctx context.Context, name string, initiators []string) (api.Target, error) {
	name = targetName(name)
	list, err := a.hostList(ctx, initiators)
	if err != nil {
		return api.Target{}, err
	}
	return a.afterAccessChange(ctx, name, "access list", a.node.SetACL(ctx, name, list))
}

// hostList is accessList for names of which those of groups must exist.
func (a *appliance) hostList(ctx context.Context, names []string) ([]string, error) {
	list, err := accessList(names)
	if err != nil || a.node.State().CheckGroups(list) == nil {
		return list, err
	}
	if err := a.node.Sync(ctx); err != nil { // the group may just have been made through another node
		return nil, refusal(err)
	}
	return list, refusal(a.node.State().CheckGroups(list))
}

// accessList normalizes the names of initiators and groups, and removes duplicates. So a name that
// is typed in any case matches the one that the host sends.
func accessList(names []string) (list []string, err error) {
	for _, typed := range names {
		name, err := target.InitiatorName(typed)
		if group := targetName(typed); meta.IsGroupName(group) {
			name = group
		} else if err != nil {
			return nil, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("initiator %q: %v", typed, err), Advice: "open-iscsi has its name in /etc/iscsi/initiatorname.iscsi; `petal session list` shows the names of those that are logged in"}
		}
		if !slices.Contains(list, name) {
			list = append(list, name)
		}
	}
	return list, nil
}

// Logins lists the initiators that are logged in to a target at any node. A warning names the
// nodes that do not answer.
func (a *appliance) Logins(ctx context.Context, name string) ([]api.Login, error) {
	t, err := a.Target(ctx, name)
	if err != nil {
		return nil, err
	}
	in, err := a.node.Logins(ctx, t.Name)
	if err != nil {
		return nil, refusal(err)
	}
	out, s := []api.Login{}, a.node.State()
	for _, srv := range s.Nodes() {
		for _, initiator := range in.At[srv.ID] {
			out = append(out, api.Login{Initiator: initiator, Node: srv.Name})
		}
	}
	if who := names(s, in.Silent); who != "" {
		api.Warn(ctx, who+" did not answer: sessions there are unknown")
	}
	return out, nil
}

func (a *appliance) SetCHAP(ctx context.Context, name string, account api.CHAPAccount) (api.Target, error) {
	name = targetName(name)
	if err := checkAccount(account); err != nil {
		return api.Target{}, err
	}
	if _, err := a.Target(ctx, name); err != nil {
		return api.Target{}, err
	}
	t, err := a.afterAccessChange(ctx, name, "chap", a.node.SetCHAP(ctx, name, cluster.Account(account)))
	warnOnlyUsers(ctx, t)
	return t, err
}

func (a *appliance) DiscoveryCHAP(context.Context) (api.CHAP, error) {
	return describeCHAP(a.node.State().Discovery()), nil
}

func (a *appliance) SetDiscoveryCHAP(ctx context.Context, account api.CHAPAccount) error {
	if err := checkAccount(account); err != nil {
		return err
	}
	if err := a.changed(ctx, a.node.SetCHAP(ctx, "", cluster.Account(account))); err != nil {
		return err
	}
	a.log.Info("discovery chap changed")
	return nil
}

// checkAccount makes the checks that the cluster can't make, because it sees only sealed secrets.
func checkAccount(c api.CHAPAccount) error {
	invalid := func(advice, format string, args ...any) error {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf(format, args...), Advice: advice}
	}
	if c.User == "" {
		if c != (api.CHAPAccount{}) {
			return invalid("give the initiator's user and secret too", "CHAP account without a user")
		}
		return nil
	}
	for _, s := range []struct{ user, secret string }{{c.User, c.Secret}, {c.MutualUser, c.MutualSecret}} {
		if n := len(s.secret); s.user != "" && (n < minSecret || n > maxSecret) {
			return invalid("some initiators take only 12 to 16 bytes: 16 random letters and digits suit all", "CHAP secret of user %q: %d bytes; it must have %d to %d", s.user, n, minSecret, maxSecret)
		}
	}
	if c.MutualUser == "" && c.MutualSecret != "" {
		return invalid("give the target's user too", "mutual CHAP secret without a user")
	}
	if c.MutualUser != "" && c.MutualSecret == c.Secret {
		return invalid("with equal secrets each side could answer with what it was asked (RFC 7143 section 12.1.4)", "CHAP secrets of both directions are the same")
	}
	return nil
}

func (a *appliance) Sessions(context.Context) ([]api.Session, error) {
	out := []api.Session{}
	for _, s := range a.server.Sessions() {
		out = append(out, api.Session{ID: strconv.Itoa(int(s.TSIH)), Target: s.Target, Initiator: s.Initiator, ISID: fmt.Sprintf("%x", s.ISID[:]), TSIH: s.TSIH,
			Remote: s.Remote, Portal: s.Portal, HeaderDigest: s.HeaderDigest, DataDigest: s.DataDigest, Since: s.Since, Outstanding: s.Outstanding})
	}
	slices.SortFunc(out, func(x, y api.Session) int {
		return cmp.Or(cmp.Compare(x.Target, y.Target), cmp.Compare(x.Initiator, y.Initiator), cmp.Compare(x.TSIH, y.TSIH))
	})
	return out, nil
}

func (a *appliance) KillSession(_ context.Context, id string) error {
	tsih, err := strconv.ParseUint(id, 10, 16)
	if err != nil || !a.server.KillSession(uint16(tsih)) {
		return notFound("session", id, "petal session list")
	}
	a.log.Info("session killed", "tsih", tsih)
	return nil
}
