package csi

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"petal/appliance/api"
)

// Keys of the publish context, which the controller passes to the node service, and of the CHAP secrets.
const (
	targetKey    = "target"
	wwidKey      = "wwid"
	portalsKey   = "portals"   // separated by commas
	othersKey    = "others"    // further portals, separated by commas; the machine also uses one that is its own
	readOnlyKey  = "readOnly"  // "true": the machine must not write to the volume
	initiatorKey = "initiator" // the name with which the machine logs in; if absent, its own
	chapKey      = "chap"      // "true": the target has the driver's own account
	userKey      = "user"
	secretKey    = "secret"
)

// nobody returns the name of an empty initiator group. The group stays in the access list of each volume's
// target, because an empty list admits every initiator.
func (c *controller) nobody() string { return c.prefix + "-nobody" }

// makeNobody creates the empty group if it is missing. A new group needs a member, so makeNobody adds a
// placeholder and then removes it.
func (c *controller) makeNobody(ctx context.Context, petal *api.Client) error {
	founder := []string{initiatorPrefix + "nobody"}
	groups, err := petal.Groups(ctx)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(groups, func(g api.Group) bool { return g.Name == c.nobody() })
	if at >= 0 && !slices.Contains(groups[at].Initiators, founder[0]) {
		return nil
	}
	if _, err = petal.ChangeGroup(ctx, c.nobody(), api.GroupChange{Add: founder}); err == nil {
		_, err = petal.ChangeGroup(ctx, c.nobody(), api.GroupChange{Remove: founder})
	}
	return unlessMissing(err) // NotFound means that a concurrent call has removed the placeholder
}

func isInitiator(name string) bool {
	return strings.HasPrefix(name, "iqn.") || strings.HasPrefix(name, "eui.") || strings.HasPrefix(name, "naa.")
}

// hostsOf returns the initiators in a target's access list, without the groups.
func hostsOf(t api.Target) []string {
	return slices.DeleteFunc(slices.Clone(t.Initiators), func(name string) bool { return !isInitiator(name) })
}

// ControllerPublishVolume allows a host to log in, and returns the portals that it should use.
func (c *controller) ControllerPublishVolume(ctx context.Context, r *spec.ControllerPublishVolumeRequest) (*spec.ControllerPublishVolumeResponse, error) {
	u, badUse := parseUse(r.VolumeCapability)
	want, badClass := parseClass(volumeContext(r.VolumeContext), nil)
	if err := cmp.Or(require("volume ID", r.VolumeId, "node ID", r.NodeId), badUse, badClass, checkSecrets(r.Secrets)); err != nil {
		return nil, err
	}
	host := initiatorOf(r.NodeId)
	if !isInitiator(host) {
		return nil, status.Errorf(codes.NotFound, "node %q: this is not an ID that the driver gives to a machine", r.NodeId)
	}
	u.readOnly = u.readOnly || r.Readonly
	return ask(ctx, c.cluster, func(petal *api.Client) (*spec.ControllerPublishVolumeResponse, error) {
		d, err := c.disk(ctx, petal, r.VolumeId)
		if err != nil {
			return nil, err
		}
		t, err := ownTarget(ctx, petal, d)
		if err != nil {
			return nil, err
		}
		host := host
		if at := slices.IndexFunc(hostsOf(t), func(name string) bool { return logsInAs(r.NodeId, name) }); at >= 0 {
			host = hostsOf(t)[at] // Kubernetes repeats the request for a volume that petal 0.4 has attached
		}
		account := c.newAccount(r.Secrets, t)
		share, err := c.admit(ctx, petal, d, t, host, account, u)
		if err != nil {
			return nil, err
		}
		nodes, err := petal.Nodes(ctx)
		if err != nil {
			return nil, err
		}
		for i := range nodes {
			nodes[i].Portals = slices.DeleteFunc(nodes[i].Portals, func(p string) bool { return !slices.Contains(share.Portals, p) })
		}
		portals, others, err := choosePortals(nodes, want, d)
		published := map[string]string{targetKey: share.Target, wwidKey: share.WWID, portalsKey: strings.Join(portals, ","),
			readOnlyKey: strconv.FormatBool(u.readOnly), initiatorKey: host, chapKey: strconv.FormatBool(cmp.Or(account.User, t.CHAP.User) == Name)}
		if d.Follows() && len(others) > 0 { // only the machine knows whether it is a node, and so a future home
			published[othersKey] = strings.Join(others, ",")
		}
		return &spec.ControllerPublishVolumeResponse{PublishContext: published}, err
	})
}

// newAccount returns the account that a request sets for a target, which is zero if the target keeps its own. A volume without CHAP gets
// the driver's account only while no machine has it, because that machine could not reconnect.
func (c *controller) newAccount(secrets map[string]string, t api.Target) api.CHAPAccount {
	ours := len(t.Users) == 0 && (t.CHAP.User == "" || t.CHAP == api.CHAP{User: Name})
	if len(secrets) == 0 && c.secret != "" && ours && len(hostsOf(t)) == 0 {
		return api.CHAPAccount{User: Name, Secret: c.secret}
	}
	return api.CHAPAccount{User: secrets[userKey], Secret: secrets[secretKey]}
}

func checkSecrets(secrets map[string]string) error {
	if len(secrets) > 0 && (secrets[userKey] == "" || secrets[secretKey] == "") {
		return invalid("the Secret for CHAP needs the keys %q and %q", userKey, secretKey)
	}
	if strings.ContainsFunc(secrets[userKey]+secrets[secretKey], unicode.IsControl) {
		return invalid("the Secret for CHAP contains a newline or another control character: create it with --from-literal")
	}
	return nil
}

// admit prepares the disk for the requested use, and then adds the host to the access list. If another call changes
// the list meanwhile, admit fails, and Kubernetes repeats it.
func (c *controller) admit(
	ctx context.Context, petal *api.Client, d api.Disk, t api.Target, host string, account api.CHAPAccount, u use,
) (none api.Share, _ error) {
	// This host only reads, but other hosts are allowed to write, so do not make the whole disk read-only. Instead,
	// the node service on this host prevents the host from writing.
	if u.manyWriters && u.readOnly {
		u.readOnly = d.ReadOnly && len(hostsOf(t)) > 0
	}
	if err := checkAdmission(d, hostsOf(t), host, u); err != nil {
		return none, err
	}
	if err := awaitShutOut(ctx, petal, t); err != nil { // an earlier unpublish may have failed at this step
		return none, err
	}
	if d.ReadOnly != u.readOnly {
		if _, err := petal.ChangeDisk(ctx, d.Name, api.DiskChange{ReadOnly: &u.readOnly}); err != nil {
			return none, err
		}
	}
	if account.User != "" {
		if _, err := petal.SetCHAP(ctx, t.Name, account); err != nil {
			return none, err
		}
	}
	ctx, hosts := api.IfVersion(ctx, t.Version), append(hostsOf(t), host, c.nobody())
	share, err := petal.ShareDisk(ctx, d.Name, hosts)
	if hasCode(err, api.HostShutOut) { // the machine runs pods again, and retries no old session
		return petal.ShareDisk(api.Forced(ctx), d.Name, hosts)
	}
	return share, err
}

// ownTarget returns the target of a volume. It fails if the disk has several targets or the target has
// several disks, because the access list then does not show which hosts use the volume.
func ownTarget(ctx context.Context, petal *api.Client, d api.Disk) (t api.Target, err error) {
	if len(d.Exports) == 1 {
		if t, err = petal.Target(ctx, d.Exports[0].Target); err != nil || len(t.LUNs) == 1 {
			return t, err
		}
	}
	return t, status.Errorf(codes.FailedPrecondition,
		"volume %s has to be the only disk of exactly one target: check `petal disk show %[1]s`, and correct it with `petal target map` or `unmap`", d.Name)
}

// checkAdmission returns an error if the given host is not allowed to use a disk alongside the hosts that already
// use it. The hosts that use it are all readers if the disk is read-only, and all writers otherwise.
func checkAdmission(d api.Disk, hosts []string, host string, u use) error {
	others := slices.DeleteFunc(slices.Clone(hosts), func(h string) bool { return h == host })
	how := map[bool]string{true: "reading only", false: "writing"}[d.ReadOnly]
	switch {
	case len(others) > 0 && (!u.shared || d.ReadOnly != u.readOnly):
		return status.Errorf(codes.FailedPrecondition, "volume %s is published to node %s, for %s: unpublish it there first", d.Name, others[0], how)
	case len(hosts) > 0 && d.ReadOnly != u.readOnly:
		return status.Errorf(codes.AlreadyExists, "volume %s is published to this node already, for %s", d.Name, how)
	}
	return nil
}

// ControllerUnpublishVolume removes one host, or all hosts, from the access list. It returns only after their
// sessions have ended, so that a machine that Kubernetes considers lost cannot write any more.
func (c *controller) ControllerUnpublishVolume(ctx context.Context, r *spec.ControllerUnpublishVolumeRequest) (*spec.ControllerUnpublishVolumeResponse, error) {
	if err := require("volume ID", r.VolumeId); err != nil {
		return nil, err
	}
	leaves := func(host string) bool { return r.NodeId == "" || logsInAs(r.NodeId, host) }
	return &spec.ControllerUnpublishVolumeResponse{}, perform(ctx, c.cluster, func(petal *api.Client) error {
		d, err := c.disk(ctx, petal, r.VolumeId)
		if err != nil || len(d.Exports) == 0 {
			return unlessMissing(err)
		}
		t, err := ownTarget(ctx, petal, d)
		if err != nil {
			return err
		}
		if t, err = petal.SetACL(api.IfVersion(ctx, t.Version), t.Name, append(slices.DeleteFunc(hostsOf(t), leaves), c.nobody())); err != nil {
			return err
		}
		return awaitShutOut(ctx, petal, t)
	})
}

// shutOutTimeout is longer than the cluster needs to declare an unresponsive node down.
const shutOutTimeout = 30 * time.Second

// awaitShutOut waits until the hosts that were removed from the target's access list can no longer write. A node
// reports a session until the session's last command has completed. It is therefore enough to wait until every
// serving node reports sessions only for hosts in the list.
func awaitShutOut(ctx context.Context, petal *api.Client, t api.Target) error {
	asking, obstacle := *petal, ""
	asking.OnWarning = func(text string) { obstacle = text } // a node did not answer
	for began := time.Now(); ; {
		obstacle = ""
		logins, err := asking.Logins(ctx, t.Name)
		for _, l := range logins {
			if !slices.Contains(t.Initiators, l.Initiator) {
				obstacle = l.Initiator + " still has a session at " + l.Node
			}
		}
		if err != nil || obstacle == "" {
			return err
		}
		if time.Since(began) > shutOutTimeout {
			return status.Errorf(codes.Unavailable, "a host may still be writing to target %s, although its access was revoked: %s", t.Name, obstacle)
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// choosePortals returns the portals that hosts use for a volume, and the others that its class allows. It begins with the
// home, spreads the rest over as many nodes and sites as possible, and prefers nodes that are serving. The choice
// differs between volumes, which balances the load.
func choosePortals(nodes []api.Node, want class, d api.Disk) (chosen, others []string, _ error) {
	volume := d.Name
	type candidate struct {
		portal               string
		away, ofNode, ofSite int
	}
	away := func(n api.Node) int {
		switch serves := n.State == "up" && !n.Draining; {
		case n.Name == d.Home && (serves || want.paths > 1): // a volume keeps its portals, and the home is likely to return
			return -1
		case serves:
			return 0
		}
		return 1
	}
	nodes = slices.SortedFunc(slices.Values(nodes), func(a, b api.Node) int {
		return cmp.Or(away(a)-away(b), cmp.Compare(checkDigits(volume+a.Name), checkDigits(volume+b.Name)))
	})
	var list []candidate
	inSite := map[string]int{}
	for _, n := range nodes {
		portals := slices.DeleteFunc(slices.Clone(n.Portals), func(p string) bool {
			at, _ := netip.ParseAddrPort(p)
			return n.Kind != "data" || want.site != "" && n.Site != want.site || want.network.IsValid() && !want.network.Contains(at.Addr())
		})
		for i, p := range portals {
			list = append(list, candidate{p, away(n), i, inSite[n.Site]})
		}
		inSite[n.Site] += min(len(portals), 1)
	}
	if len(list) == 0 {
		return nil, nil, status.Errorf(codes.FailedPrecondition,
			"no portal matches volume %s: compare the parameters site and network of its StorageClass with `petal node list`", volume)
	}
	slices.SortStableFunc(list, func(a, b candidate) int { return cmp.Or(a.ofNode-b.ofNode, a.away-b.away, a.ofSite-b.ofSite) })
	var all []string
	for _, c := range list {
		all = append(all, c.portal)
	}
	paths := min(len(all), want.paths)
	return all[:paths], all[paths:], nil
}

// portalsIn returns the portals at which this machine logs in, according to a publish context.
func portalsIn(published map[string]string, isLocal func(portal string) bool) []string {
	portals, others := strings.Split(published[portalsKey], ","), strings.Split(published[othersKey], ",")
	if at := slices.IndexFunc(others, isLocal); at >= 0 && !slices.ContainsFunc(portals, isLocal) {
		return append(portals, others[at])
	}
	return portals
}
