package attach

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// grant names the list to which Attach adds the host, and from which Detach removes it.
type grant string

const (
	inList grant = "access list" // of the target, which is created if the disk has none
	inMask grant = "mask"        // of the LUN
)

// rules tells what the access rules of a target mean for this host.
type rules struct {
	api.Target
	lun    api.LUN
	groups []api.Group // those that the token may see
	self   string      // the host's initiator name
}

// members returns the initiators of an access list or a mask. The second result reports that the list has a group
// which the token may not see.
func (r rules) members(list []string) (initiators []string, hidden bool) {
	for _, name := range list {
		if at := slices.IndexFunc(r.groups, func(g api.Group) bool { return g.Name == name }); at >= 0 {
			initiators = append(initiators, r.groups[at].Initiators...)
		} else if isInitiator(name) {
			initiators = append(initiators, name)
		} else {
			hidden = true
		}
	}
	return initiators, hidden
}

// mayAdmit reports whether an access list or a mask admits an initiator, or might do so.
func (r rules) mayAdmit(list []string, initiator string) bool {
	members, hidden := r.members(list)
	return len(list) == 0 || hidden || slices.Contains(members, initiator)
}

func (r rules) maySee(initiator string) bool {
	return r.mayAdmit(r.Initiators, initiator) && r.mayAdmit(r.lun.Initiators, initiator)
}

// needed returns the grant that lets the host see the disk, or "" if it needs none. It refuses to add the host to
// other hosts unless o.Shared is set, because they may use the disk even while they are not logged in.
func (r rules) needed(o Options) (grant, error) {
	g, list := inMask, r.lun.Initiators
	if r.maySee(r.self) {
		return "", nil
	} else if !r.mayAdmit(r.Initiators, r.self) {
		g, list = inList, r.Initiators
	}
	admit := fmt.Sprintf("admit this host with `petal target acl %s --add %s`", r.Name, r.self)
	if g == inMask {
		admit = fmt.Sprintf("add %s to the mask with `petal target mask %s %d`", r.self, r.Name, r.lun.Number)
	}
	refusal := &api.Error{Kind: api.Forbidden, Message: fmt.Sprintf("the %s of target %s does not admit this host", g, r.Name), Advice: admit}
	switch others, _ := r.members(list); {
	case o.NoGrant:
	case g == inList && (len(r.LUNs) > 1 || !r.mayAdmit(r.lun.Initiators, r.self)):
		refusal.Message += ", and the target has other disks or a mask"
	case len(others) > 0 && !o.Shared:
		refusal.Kind, refusal.Message = api.InUse, "it is reserved for "+phrase.Some(list)
		refusal.Advice = "if those hosts no longer use the disk, " + admit + "; " + sharedAdvice
	default:
		return g, nil
	}
	return "", refusal
}

const sharedAdvice = "--shared attaches it anyway, which destroys an ordinary file system if two hosts mount it"

// account returns the names of the CHAP account that applies to the host. They are empty if there is none, or if it
// belongs to a group that the token may not see and there are several such accounts.
func (r rules) account() api.CHAPUser {
	var ofGroup, ofHidden []api.CHAPUser
	for _, u := range r.Users {
		switch members, hidden := r.members([]string{u.For}); {
		case u.For == r.self:
			return u
		case slices.Contains(members, r.self):
			ofGroup = append(ofGroup, u)
		case hidden:
			ofHidden = append(ofHidden, u)
		}
	}
	switch {
	case len(ofGroup) > 0:
		return ofGroup[0]
	case len(ofHidden) == 1 && r.CHAP.User == "":
		return ofHidden[0]
	}
	return api.CHAPUser{CHAP: r.CHAP}
}

// hidesAccounts reports whether a CHAP account belongs to a group that the token may not see, and so may apply to the host.
func (r rules) hidesAccounts() bool {
	return slices.ContainsFunc(r.Users, func(u api.CHAPUser) bool {
		_, hidden := r.members([]string{u.For})
		return hidden
	})
}

// hostSecret returns the secret that `petal host add` has created for this host. It returns "" if the account is of
// another kind, or if the token may not read it.
func (op *operation) hostSecret(ctx context.Context, r rules) string {
	account := r.account()
	if account.For == "" || isInitiator(account.For) || account.MutualUser != "" {
		return ""
	}
	script, _ := op.Node.Hosts().Script(ctx, account.For) // without it, the caller looks on this host, or asks the user
	return script.Secrets[r.Name]
}

// rulesOf returns the rules of the export through which the host should use a disk: the one in the given target, else
// one that admits the host, else the first. The disk must be exported.
func (op *operation) rulesOf(ctx context.Context, d api.Disk, target string) (best rules, _ error) {
	groups, err := op.groups(ctx)
	if err != nil {
		return best, err
	}
	for _, x := range d.Exports {
		if !isInitiator(x.Target) { // targets are named like initiators, unless the name is hidden from the token
			continue
		}
		t, err := op.Node.Target(ctx, x.Target)
		if err != nil {
			return best, err
		}
		at := slices.IndexFunc(t.LUNs, func(l api.LUN) bool { return l.Number == x.LUN })
		if at < 0 {
			continue
		}
		r := rules{t, t.LUNs[at], groups, op.self}
		if t.Name == target {
			return r, nil
		} else if best.Name == "" || r.maySee(r.self) && !best.maySee(r.self) {
			best = r
		}
	}
	if best.Name == "" {
		return best, &api.Error{Kind: api.Forbidden, Message: "it is in no target that the token may use", Advice: "use a token without a prefix"}
	}
	return best, nil
}

// checkAlone fails if another host that sees the disk is logged in to its target.
func (op *operation) checkAlone(ctx context.Context, r rules) error {
	logins, err := op.Node.Logins(ctx, r.Name)
	var others []string
	for _, l := range logins {
		if l.Initiator != r.self && r.maySee(l.Initiator) && !slices.Contains(others, l.Initiator) {
			others = append(others, l.Initiator)
		}
	}
	if len(others) > 0 {
		return &api.Error{Kind: api.InUse, Code: api.HasSessions, Message: "it is in use by " + phrase.Some(others),
			Advice: "detach it there first; " + sharedAdvice}
	}
	return err
}

// export gives a disk that has no target its own, which admits only this host.
func (op *operation) export(ctx context.Context, d api.Disk, o Options) error {
	_, err := op.Node.ShareDisk(api.IfVersion(ctx, api.NotExported), d.Name, []string{op.note.GrantedAs})
	if err == nil && d.WriteBack && !o.Shared { // ShareDisk has made it write-through
		_, err = op.Node.ChangeDisk(ctx, d.Name, api.DiskChange{WriteBack: new(true)})
	}
	return err
}

// rivalMargin is how much longer than this host another one may take to read a list and to write it back.
const rivalMargin = 200 * time.Millisecond

// awaitRivals is called after a change of a list that was read at the given time. Before petal 0.4, hosts and nodes
// replace a list without a condition, so another host that has read the same list may be about to overwrite the change.
// awaitRivals gives it the time to do so, and the caller then checks the list again.
func (op *operation) awaitRivals(ctx context.Context, read time.Time) error {
	if err := pause(ctx, time.Since(read)+rivalMargin); err != nil {
		return err
	}
	return op.Node.Sync(ctx)
}

// setList replaces the access list or the mask with a list that edit derives from it. It changes nothing if another
// request has changed the target since r was read; the caller finds that out when it checks the list again.
func (op *operation) setList(ctx context.Context, r rules, g grant, edit func([]string) []string) (err error) {
	ctx = api.IfVersion(ctx, r.Version)
	if g == inMask {
		_, err = op.Node.MaskLUN(ctx, r.Name, r.lun.Number, edit(r.lun.Initiators))
	} else {
		_, err = op.Node.SetACL(ctx, r.Name, edit(r.Initiators))
	}
	if op.overtaken(ctx, r, err) {
		return nil
	}
	return err
}

// overtaken reports whether a conditional request has failed because the target has changed since r was read.
func (op *operation) overtaken(ctx context.Context, r rules, err error) bool {
	if !api.IsKind(err, api.Unavailable) || op.Node.Sync(ctx) != nil {
		return false
	}
	t, err := op.Node.Target(ctx, r.Name)
	return err == nil && t.Version != r.Version
}

// revoke takes back the access that the note records. An empty list would admit everybody. If the host is the last
// name, revoke therefore deletes the target, or leaves the name if the target has other disks or settings.
func (op *operation) revoke(ctx context.Context, n note) error {
	began := time.Now()
	r, found, err := op.grantedRules(ctx, n)
	list, entry := r.Initiators, cmp.Or(n.GrantedAs, op.self)
	accounts := slices.DeleteFunc(slices.Clone(r.Users), func(u api.CHAPUser) bool { // the grant to a host has brought its account
		return u == api.CHAPUser{For: entry, CHAP: api.CHAP{User: entry}} && !isInitiator(entry)
	})
	if n.Granted == inMask {
		list = r.lun.Initiators
	}
	switch {
	case !found || !slices.Contains(list, entry):
		return err
	case n.Granted == inList && len(r.LUNs) > 1 && (len(n.Connected()) > 0 || op.sharesTarget(r.Name)):
		op.warn("this host stays in the access list of target %s, because it uses other disks of that target", r.Name)
		return nil
	case len(list) > 1:
		err := op.setList(ctx, r, n.Granted, func(list []string) []string {
			return slices.DeleteFunc(list, func(name string) bool { return name == entry })
		})
		if err == nil {
			err = op.awaitRivals(ctx, began)
		}
		if err != nil {
			return err
		}
		return op.revoke(ctx, n)
	case n.Granted == inMask || len(r.LUNs) > 1 || r.CHAP.User != "" || len(accounts)+len(r.Subnets)+len(r.Nodes)+len(r.PortalGroups) > 0:
		op.warn("this host stays in the %s of target %s, because an empty list would admit every host", n.Granted, r.Name)
		return nil
	}
	for force := false; ; { // the nodes may not have noticed the logout yet
		err := op.Node.DeleteTarget(api.IfVersion(ctx, r.Version), r.Name, force)
		if op.overtaken(ctx, r, err) {
			return op.revoke(ctx, n)
		}
		switch CodeOf(err) {
		case api.HostAbsent:
			force = true // the list admits only this host, which has closed a broken path without a logout
		case api.HostShutOut:
			op.warn("this host stays in the access list of target %s, because an earlier host has lost the disk without logging out; "+
				"once that has restarted, run `petal target delete %[1]s --force`", r.Name)
			return nil
		}
		if !api.IsKind(err, api.InUse) || pause(ctx, 200*time.Millisecond) != nil {
			return err
		}
	}
}

// grantedRules returns the current rules of the target in which the note records a grant, if it still exists.
func (op *operation) grantedRules(ctx context.Context, n note) (r rules, found bool, err error) {
	if err := op.Node.Sync(ctx); err != nil {
		return r, false, err
	}
	if n.reachable() {
		if r.Target, err = op.Node.Target(ctx, n.Target); err == nil {
			if at := slices.IndexFunc(r.LUNs, func(l api.LUN) bool { return l.Number == *n.LUN }); at >= 0 {
				r.lun = r.LUNs[at]
			}
			return r, true, nil
		} else if !api.IsKind(err, api.NotFound) {
			return r, false, err
		}
	}
	d, err := op.Node.Disk(ctx, op.name) // the target is new, or was renamed
	if api.IsKind(err, api.NotFound) || err == nil && (d.WWID != n.WWID || len(d.Exports) == 0) {
		return r, false, nil
	} else if err == nil {
		r, err = op.rulesOf(ctx, d, "")
	}
	return r, err == nil, err
}
