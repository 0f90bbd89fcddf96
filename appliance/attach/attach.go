package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/appliance/attach/host"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

// DefaultPaths is the number of portals at which a host logs in.
const DefaultPaths = 4

// Options are the choices of Attach.
type Options struct {
	Shared     bool  // other hosts may use the disk at the same time
	NoGrant    bool  // never change access rules
	ReadOnly   bool  // fail unless the cluster refuses writes to the disk
	Grow       bool  // give the device the disk's current size
	Persistent *bool // whether Restore attaches the disk; nil: unchanged
	Paths      int   // 0: unchanged, or DefaultPaths
	// Account has the CHAP secrets, unless open-iscsi stores them already. User names that are empty are taken
	// from the target.
	Account host.Account
}

// apiPatience is how long Attach waits for the API if it could use a note instead.
const apiPatience = 5 * time.Second

// Attach makes a disk a block device of this host. If the disk is attached already, it adds missing paths. If it fails
// before ctx has ended, it undoes its work on a disk that was not attached.
func (m *Machine) Attach(ctx context.Context, name string, o Options) (_ Status, err error) {
	op, err := m.begin(ctx, name)
	if err != nil {
		return Status{}, err
	}
	defer op.locks.release()
	if op.self, err = op.host.InitiatorName(); err != nil {
		return Status{}, err
	}
	p, err := op.plan(ctx, o)
	if err != nil {
		return Status{}, err
	}
	remembered, recorded := op.known && op.note.reachable(), op.host.HasRecords(host.Disk{Target: p.rules.Name})
	if err := op.carryOut(ctx, p, o); err != nil {
		if !p.attached && ctx.Err() == nil {
			op.undo(ctx, remembered, recorded)
		}
		return Status{}, err
	}
	return op.note.status(name), nil
}

// plan is what Attach has learned before it changes anything.
type plan struct {
	online   bool // the API has answered; otherwise only attached is set
	attached bool // the disk has a device on this host already
	disk     api.Disk
	nodes    []api.Node
	rules    rules // unless the disk has no target
	grant    grant
	began    time.Time // before the rules were read
}

// exclusive reports whether Attach must make sure that no other host uses the disk.
func (p plan) exclusive(o Options) bool { return !o.Shared && !p.attached && !p.disk.ReadOnly }

func (op *operation) plan(ctx context.Context, o Options) (p plan, err error) {
	p.began = time.Now()
	asking, cancel := context.WithCancel(ctx)
	if op.note.reachable() {
		defer time.AfterFunc(apiPatience, cancel).Stop()
	}
	defer cancel()
	if p.nodes, err = op.nodes(asking); err == nil {
		p.disk, err = op.Node.Disk(asking, op.name)
	}
	if err == nil && len(p.disk.Exports) > 0 {
		p.rules, err = op.rulesOf(asking, p.disk, op.note.Target)
	}
	switch away := api.IsKind(err, api.Unreachable) || api.IsKind(err, api.Unavailable) || asking.Err() != nil && ctx.Err() == nil; {
	case err != nil && away && op.note.reachable():
		if p.attached = op.note.Present(); !p.attached {
			op.warn("using what this host remembers, without checking whether another host uses the disk: %v", err)
		}
		return plan{attached: p.attached}, nil
	case api.IsKind(err, api.Unreachable) && !op.Node.Remote():
		return p, config.WithHint(err, nodeAdvice)
	case err != nil:
		return p, err
	}
	p.online = true
	p.attached = host.Disk{Target: p.rules.Name, WWID: p.disk.WWID}.Present()
	if err := op.settleNames(ctx, p); err != nil {
		return p, err
	}
	switch {
	case o.ReadOnly && !p.disk.ReadOnly:
		return p, errWritable(op.name)
	case p.rules.Name != "":
		o.Shared = o.Shared || p.disk.ReadOnly
		if p.grant, err = p.rules.needed(o); p.grant != "" && len(op.note.Users()) > 0 { // its old sessions would resume
			return p, errLostAccess(op.name)
		} else if err == nil && p.exclusive(o) {
			err = op.checkAlone(ctx, p.rules)
		}
		return p, err
	case o.NoGrant:
		return p, &api.Error{Kind: api.Forbidden, Message: "it is in no target",
			Advice: "give it to this host with `petal host set HOST --add-disk " + op.name + "`"}
	}
	p.grant = inList
	return p, nil
}

const nodeAdvice = "on a host that is not a node, name a node with --node or PETAL_NODE, and give an access token"

func errLostAccess(name string) error {
	return &api.Error{Kind: api.InUse, Message: "this host has lost its access while using it, and would write old data",
		Advice: "unmount or stop whatever uses " + host.LinkTo(name) + ", and run `petal detach " + name + "` first"}
}

func errWritable(name string) error {
	return &api.Error{Kind: api.Invalid, Message: "it is not read-only",
		Advice: fmt.Sprintf("run `petal disk set %s --read-only yes`, or attach a read-only clone", name)}
}

// settleNames deals with notes that no longer fit, because disks were renamed, deleted or moved to another LUN.
func (op *operation) settleNames(ctx context.Context, p plan) error {
	old := op.note
	if old.reachable() && (old.WWID != p.disk.WWID || old.Target != p.rules.Name || *old.LUN != p.rules.lun.Number) {
		if old.Present() {
			return &api.Error{Kind: api.InUse, Message: "this host has attached an earlier disk or LUN under that name",
				Advice: "run `petal detach " + op.name + "` first"}
		}
		if err := op.forget(ctx, op.spareSecret); err != nil {
			return err
		}
		op.note, op.known = note{Persistent: old.Persistent && old.WWID == p.disk.WWID}, false
	}
	if op.known && p.attached {
		return nil
	}
	names, err := op.notes.names()
	for _, other := range names {
		if n, _, _ := op.notes.read(other); err == nil && n.WWID == p.disk.WWID && other != op.name {
			err = op.takeOver(ctx, other)
		}
	}
	return err
}

// takeOver replaces the note that the disk has under an earlier name.
func (op *operation) takeOver(ctx context.Context, earlier string) error {
	if err := op.locks.take(ctx, "disk", earlier); err != nil {
		return err
	}
	n, found, err := op.notes.read(earlier)
	if !found {
		return err
	}
	if n.Present() || n.Persistent {
		return &api.Error{Kind: api.InUse, Message: "this host has it under its earlier name " + earlier, Advice: "run `petal detach " + earlier + "` first"}
	}
	op.note, op.known = n, true
	if err := errors.Join(op.save(), n.Unlink(earlier)); err != nil {
		return err
	}
	return op.notes.remove(earlier)
}

func (op *operation) carryOut(ctx context.Context, p plan, o Options) error {
	first := !op.known // a disk that the host relies on must still appear, for example at boot
	p, err := op.admit(ctx, p, o)
	if err != nil {
		return err
	}
	if p.online && o.Account == (host.Account{}) {
		o.Account.Secret = op.hostSecret(ctx, p.rules)
	}
	account, err := op.account(o.Account)
	if err != nil {
		return err
	}
	if account == host.NoCHAP && p.rules.hidesAccounts() { // the host's account may be the one in iscsid.conf
		account = host.Account{}
	}
	if err := op.host.FitMultipath(); err != nil {
		op.warn("%v", err)
	}
	dev, err := op.connect(ctx, account)
	if err == nil && first && !p.disk.ReadOnly {
		err = op.note.CheckResendTime()
	}
	if err == nil && p.online && p.exclusive(o) { // two hosts may have passed the first check at the same time
		err = op.checkAlone(ctx, p.rules)
	}
	if err == nil && o.ReadOnly && !p.online && !dev.WriteProtected() {
		err = errWritable(op.name)
	}
	if err == nil && o.Grow {
		err = op.host.Grow(ctx, op.note.Disk, dev, int64(p.disk.Size))
	}
	if err != nil {
		return err
	}
	if p.online && dev.Size() < int64(p.disk.Size) {
		op.warn("the disk has grown to %s; `petal attach --grow %s` enlarges the device", phrase.Size(p.disk.Size), op.name)
	}
	op.note.Persistent = *cmp.Or(o.Persistent, &op.note.Persistent)
	return op.save()
}

// retriesForgotten is longer than the nodes remember that a host has tried to resume a session.
const retriesForgotten = 20 * time.Second

// admit brings the note up to date, and grants the access that the plan asks for. Another host may change the same list
// at the same time, so admit plans again after each change. It returns the first plan that needs no grant.
func (op *operation) admit(ctx context.Context, p plan, o Options) (_ plan, err error) {
	began := time.Now()
	for exported, forced := false, false; ; {
		if op.note.Paths = cmp.Or(o.Paths, op.note.Paths, DefaultPaths); !p.online {
			return p, nil
		}
		if exported && len(p.rules.lun.Initiators) > 0 { // the disk's default target has other disks
			op.note.Granted = inMask
		}
		if p.grant != "" {
			op.note.GrantedAs = op.Node.Hosts().Substitute(ctx, p.rules.Target, []string{op.self})[0]
		}
		if err := op.remember(p); err != nil || p.grant == "" {
			return p, err
		}
		if p.rules.Name != "" {
			err = op.setList(ctx, p.rules, p.grant, func(list []string) []string { return append(slices.Clone(list), op.note.GrantedAs) })
		} else if err = op.export(ctx, p.disk, o); (api.IsKind(err, api.Exists) || api.IsKind(err, api.Unavailable)) && !exported {
			err = nil // another host has just created the target
		}
		switch code := CodeOf(err); {
		case code == api.HostResumes && time.Since(began) < retriesForgotten: // this host may have just ended its old sessions
			err = pause(ctx, time.Second)
		case code == api.HostShutOut && !forced: // the plan has shown that nothing on this host uses the disk
			ctx, forced, err = api.Forced(ctx), true, nil
		case err == nil:
			exported = exported || p.rules.Name == ""
			err = op.awaitRivals(ctx, p.began)
		}
		if err == nil {
			p, err = op.plan(ctx, o)
		}
		if err != nil {
			return p, err
		}
	}
}

// remember saves the note with what a plan has learned, and with the grant that it is about to make.
func (op *operation) remember(p plan) error {
	n := &op.note
	if p.rules.Name == "" {
		n.Disk, n.Granted = host.Disk{WWID: p.disk.WWID}, p.grant
		return op.save()
	}
	disk := host.Disk{Target: p.rules.Name, WWID: p.disk.WWID, LUN: &p.rules.lun.Number,
		Portals: rankPortals(p.nodes, p.rules.Target, p.disk, host.IsLocal)}
	if err := disk.Check(); err != nil {
		return config.WithHint(err, "see `petal target show "+disk.Target+"` and `petal node list`")
	}
	account := p.rules.account()
	n.Disk, n.User, n.MutualUser, n.Granted = disk, account.User, account.MutualUser, cmp.Or(p.grant, n.Granted)
	return op.save()
}

// account completes the account that the user has given. It returns host.NoCHAP if the note has no account.
func (op *operation) account(given host.Account) (host.Account, error) {
	n := op.note
	given.User = cmp.Or(given.User, n.User)
	switch {
	case given.User == "" && given.Secret != "":
		return given, &api.Error{Kind: api.Invalid, Message: "target " + n.Target + " has no CHAP account for this host",
			Advice: "omit the secret, or name the account with --user"}
	case given.User == "":
		return host.NoCHAP, nil
	case given.Secret != "":
		if given.MutualSecret != "" {
			given.MutualUser = n.MutualUser
		}
		return given, nil
	}
	if stored, found := op.host.StoredAccount(n.Disk, given.User); found {
		if n.MutualUser == "" { // the account may come from the settings for another array
			stored.MutualUser, stored.MutualSecret = "", ""
		}
		return stored, nil
	}
	return given, &api.Error{Kind: api.Forbidden, Message: fmt.Sprintf("target %s needs the CHAP secret of user %q", n.Target, given.User),
		Advice: "give it with --secret-file"}
}

// connect logs in at the portals of the note, and returns the device once it has its link.
func (op *operation) connect(ctx context.Context, account host.Account) (dev host.Device, err error) {
	n := op.note
	if err := op.locks.take(ctx, "target", n.Target); err != nil {
		return dev, err
	}
	var picked []string
	if connected := n.Connected(); len(connected) < min(n.Paths, len(n.Portals)) {
		if picked = pickPortals(n, connected, op.prober.answering(n.Portals)); len(picked)+len(connected) == 0 {
			return dev, config.WithHint(errors.New("no portal accepts connections: "+phrase.Some(n.Portals)),
				"check the network and the firewalls, and `petal status`")
		}
	}
	if err := n.Name(op.name); err != nil {
		return dev, err
	}
	dev, missed, err := op.host.Attach(ctx, n.Disk, picked, account)
	if err != nil {
		return dev, err
	}
	if missed != nil {
		op.warn("a login has failed: %v", missed)
	}
	if paths := n.Disk.Paths(); paths < min(n.Paths, len(n.Portals)) {
		op.warn("it has only %s; `petal attach` adds the others once their portals answer", phrase.Count(paths, "working path"))
	}
	return dev, n.Link(ctx, op.name, dev)
}

// undo takes back a failed attempt to attach the disk. It keeps a note and node records that existed before, because
// the records may hold the only copy of a secret.
func (op *operation) undo(ctx context.Context, remembered, recorded bool) {
	var err error
	switch {
	case remembered:
		err = op.disconnect(ctx, op.host.Disconnect)
	case recorded:
		err = op.forget(ctx, op.host.Release)
	default:
		err = op.forget(ctx, op.spareSecret)
	}
	if err != nil {
		op.warn("cannot undo the attempt; run `petal detach %s`: %v", op.name, err)
	}
}

// Restore attaches a disk from its note alone, if it is persistent. If the disk is attached, Restore adds missing
// paths. It retries a persistent disk until ctx ends, because the nodes may be starting at the same time as the host.
func (m *Machine) Restore(ctx context.Context, name string) (Status, error) {
	for {
		s, err := (&Machine{Warn: m.Warn}).restore(ctx, name) // a new Machine probes the portals again
		if err == nil || !s.Persistent || pause(ctx, 2*time.Second) != nil {
			return s, err
		}
	}
}

func (m *Machine) restore(ctx context.Context, name string) (Status, error) {
	op, err := m.begin(ctx, name)
	if err != nil {
		return Status{}, err
	}
	defer op.locks.release()
	if s := op.note.status(name); !op.known || !s.Persistent && !s.Attached {
		return s, nil
	}
	_, err = op.connect(ctx, host.Account{})
	return op.note.status(name), err
}
