package rebuild

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/phrase"
)

// newCluster is the cluster into which a plan restores, as it was when the plan was made.
type newCluster struct {
	status       api.Status
	nodes        []api.Node
	portals      map[string]uint32 // the number of the node, by address
	space        api.Space
	byName, byID map[string]api.Disk
	markers      map[string]api.Snapshot // by the name of the disk
	interim      map[string]api.Snapshot // by the ID of the disk; see findInterim
	stores       []api.BackupStore
	policies     []api.Policy
	attempts     []api.LoginAttempt
}

func examine(ctx context.Context, node *api.Client) (*newCluster, error) {
	if err := node.Sync(ctx); err != nil {
		return nil, err
	}
	c := &newCluster{portals: map[string]uint32{}, byName: map[string]api.Disk{}, byID: map[string]api.Disk{}, markers: map[string]api.Snapshot{}}
	var err error
	if c.status, err = node.Status(ctx); err != nil {
		return nil, err
	}
	if access := c.status.Access; access != nil && (access.Role != api.Admin || access.Prefix != "") {
		return nil, refuse(api.Forbidden, "run the command on a node, or use another token", "restoring a cluster needs the role admin, without a prefix")
	}
	if !change.SavedSettings.In(c.status.Cluster.Release) {
		return nil, refuse(api.Invalid, "upgrade all nodes", "restoring a cluster needs petal 0.4 on all new nodes")
	}
	var all []api.Disk
	var markers []api.Snapshot
	var errs [7]error
	c.nodes, errs[0] = node.Nodes(ctx)
	c.space, errs[1] = node.Space(ctx)
	c.stores, errs[2] = node.BackupStores(ctx)
	c.attempts, errs[3] = node.Hosts().Attempts(ctx)
	all, errs[4] = node.Disks(ctx)
	markers, errs[5] = node.FindSnapshots(ctx, api.SnapshotSearch{Name: Marker})
	c.policies, errs[6] = node.Policies(ctx)
	for _, n := range c.nodes {
		for _, address := range n.Portals {
			c.portals[address] = n.ID
		}
	}
	for _, d := range all {
		c.byName[d.Name], c.byID[d.ID] = d, d
	}
	for _, x := range markers {
		c.markers[x.Disk] = x
	}
	if err := cmp.Or(errs[:]...); err != nil {
		return nil, err
	}
	return c, c.findInterim(ctx, node)
}

// findInterim finds the disks that have an ordinary name, but also the snapshot of a backup that is not the last of its restore. That is the only
// trace of a temporary disk that was renamed under petal 0.4, which sets no label.
func (c *newCluster) findInterim(ctx context.Context, node *api.Client) error {
	c.interim = map[string]api.Snapshot{}
	for _, d := range c.byID {
		if d.Snapshots == 0 || c.isInProgress(d) {
			continue
		}
		all, err := node.Snapshots(ctx, d.Name)
		if err != nil && !api.IsKind(err, api.NotFound) {
			return err
		}
		for _, x := range all {
			if backup.IsInterimSnapshot(x.Name) && x.Labels["received"] != "" {
				c.interim[d.ID] = x
			}
		}
	}
	return nil
}

// isDone reports whether a disk that exists needs no further step of a restore.
func (c *newCluster) isDone(d api.Disk) bool { return !c.isInProgress(d) && len(c.stepsToKeep(d)) == 0 }

func (c *newCluster) isInProgress(d api.Disk) bool {
	_, marked := c.markers[d.Name]
	return marked || disks.IsRestoring(d.Name)
}

// stepsToKeep returns how an administrator declares a disk finished that was renamed during its restore. For other disks it returns nothing.
func (c *newCluster) stepsToKeep(d api.Disk) (steps []string) {
	if d.Labels[disks.UnfinishedKey] != "" {
		steps = append(steps, "run `petal disk set "+d.Name+" --unlabel "+disks.UnfinishedKey+"`")
	}
	if x, ok := c.interim[d.ID]; ok {
		steps = append(steps, "delete only its snapshot "+x.Name)
	}
	return steps
}

func (c *newCluster) hasOrigin(origin string) bool {
	return slices.ContainsFunc(c.stores, func(x api.BackupStore) bool { return x.Origin == origin })
}

func (c *newCluster) hasStore(name string) bool {
	return slices.ContainsFunc(c.stores, func(x api.BackupStore) bool { return x.Name == name })
}

func (c *newCluster) hasNode(name string) bool {
	return slices.ContainsFunc(c.nodes, func(n api.Node) bool { return n.Name == name && n.Kind == "data" })
}

func (c *newCluster) hasClass(name string) bool {
	return slices.ContainsFunc(c.space.Classes, func(x api.ClassSpace) bool { return x.Class == name })
}

// capacity returns the space for a disk, or false if its class has too few nodes for its scheme.
func (c *newCluster) capacity(d api.RestoredDisk) (api.Capacity, bool) {
	all := c.space.CapacityIn(d.Class, d.SealedClass)
	if at := slices.IndexFunc(all, func(x api.Capacity) bool { return x.Default }); at >= 0 && d.Scheme == "" {
		return all[at], true
	}
	for _, scheme := range []string{cmp.Or(d.Scheme, "mirror"), cmp.Or(d.Scheme, "stripe")} {
		if at := slices.IndexFunc(all, func(x api.Capacity) bool { return x.Scheme == scheme }); at >= 0 {
			return all[at], true
		}
	}
	return api.Capacity{}, false
}

// fit checks the layout of a disk that is to be created, and adapts it as far as the configuration allows.
func (p *Plan) fit(m *member) {
	const hint = "add nodes or bricks, or give --any-layout"
	as := &m.as
	if as.Class == "" && p.here.hasClass(api.DefaultClass) { // otherwise new disks may have another class
		as.Class = api.DefaultClass
	}
	for _, class := range []*string{&as.Class, &as.SealedClass} {
		if *class == "" || p.here.hasClass(*class) {
			continue
		}
		if !p.config.AnyLayout {
			m.fail(Refused, refuse(api.Invalid, hint, "the cluster has no bricks of class %s", *class))
			return
		}
		m.note("the cluster has no bricks of class %s, so it gets the default", *class)
		*class = ""
	}
	if _, ok := p.here.capacity(*as); !ok {
		if !p.config.AnyLayout {
			m.fail(Refused, refuse(api.Invalid, hint, "the cluster has too few nodes for the scheme %s", as.Scheme))
			return
		}
		m.note("the cluster has too few nodes for the scheme %s, so it gets the default", as.Scheme)
		as.Scheme, as.SealedClass, m.Scheme = "", "", ""
	}
	if as.Home != "" && !p.here.hasNode(as.Home) {
		m.note("the cluster has no node %s, so another node becomes its home", as.Home)
		as.Home = api.AutoHome
	}
}

// checkSpace warns of the disks that may not fit, in the order in which they are restored. It refuses none, because the amount of
// their data is known only roughly: backups are compressed, and Disk.Used includes snapshots.
func (p *Plan) checkSpace() {
	taken := map[string]float64{} // share of the available space, by class
	var tooLarge []string
	for _, g := range p.groups {
		for _, m := range g.members {
			room, ok := p.here.capacity(m.as)
			if !ok || m.bytes == 0 {
				continue
			}
			class, data := cmp.Or(m.as.SealedClass, m.as.Class), min(max(m.saved.Used, m.bytes), m.backup.Size)
			if taken[class] += float64(data) / float64(max(room.Available, 1)); taken[class] > 1 {
				m.note("it may not fit: it holds up to %s, and smaller disks come first", phrase.Size(data))
				tooLarge = append(tooLarge, m.Name)
			}
		}
	}
	if len(tooLarge) > 0 {
		p.warn("the cluster may lack space for %s; add bricks, or name the disks that you need first", phrase.Named("disk", tooLarge))
	}
}

func (p *Plan) checkEncryption() error {
	if !p.settings.Encrypted || p.here.status.Cluster.Encrypted || p.config.Unencrypted {
		return nil
	}
	return &api.Error{Kind: api.Invalid, Message: "the old cluster required encrypted drives, and this one does not",
		Advice: "run `petal cluster set --encrypted` first; or add --unencrypted to store the data on drives that may not be encrypted"}
}

// checkSpare warns of what in the new cluster gets in the way of a drill.
func (p *Plan) checkSpare() {
	if n := len(p.here.policies); n > 0 {
		p.warn("this cluster has %s; a disk of the drill that one selects is backed up or locked like any other", phrase.Pick(n, "a policy", "policies"))
	}
	unused := maps.Clone(p.here.byID)
	for _, g := range p.groups {
		for _, m := range g.members {
			delete(unused, m.as.ID)
		}
	}
	var left []string
	for _, d := range unused {
		if disks.IsRestoring(d.Name) {
			left = append(left, d.Name)
		}
	}
	if slices.Sort(left); len(left) > 0 {
		p.warn("this drill does not continue the unfinished %s, which an earlier one may have left", phrase.Named("disk", left))
	}
}

// compareClusters warns of the differences that hosts would notice, and of those that weaken the protection of data.
func (p *Plan) compareClusters() {
	s, here := p.settings, p.here
	var moved, retagged, waiting []string
	for _, n := range s.Nodes {
		for _, address := range n.Portals {
			if id := here.portals[address]; id == 0 {
				moved = append(moved, address)
			} else if id != n.ID {
				retagged = append(retagged, address)
			}
		}
	}
	if len(moved) > 0 {
		p.warn("no node has the old %s; hosts lack these paths until you give the nodes the old addresses, or run `petal host script` again",
			phrase.Named("portal", moved))
	}
	if len(retagged) > 0 {
		p.warn("%s will have other portal group tags, because the nodes have joined in another order; "+
			"Linux accepts that, but other hosts may have to discover their targets again", phrase.Named("portal", retagged))
	}
	if s.IQNBase != here.status.IQNBase {
		p.warn("iscsi.iqn_base is %s instead of %s; the restored targets keep their names, but Proxmox, Kubernetes and tokens with a prefix "+
			"expect the old value in petal.toml", here.status.IQNBase, s.IQNBase)
	}
	if len(p.store.Recipients) > 1 && !here.hasStore(p.store.Name) {
		p.warn("new backups will be encrypted for %s, as before; after a break-in, check that all are yours", phrase.And(p.store.Recipients))
	}
	targets := p.targetsOf(p.groups...)
	for _, x := range here.attempts {
		if x.Refused && slices.Contains(targets, x.Target) && !strings.HasPrefix(x.Initiator, probeName) {
			waiting = append(waiting, x.Initiator)
		}
	}
	if len(waiting) > 0 {
		p.warn("%s %s tried to log in to the old targets; restart each host that had a disk mounted when the cluster was lost",
			phrase.Named("initiator", waiting), phrase.Pick(len(waiting), "has", "have"))
	}
}
