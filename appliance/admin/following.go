package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"petal/appliance/access"
	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/export"
	"petal/appliance/health"
	"petal/appliance/transfer"
	"petal/cluster"
	"petal/cluster/job"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/query"
	"petal/placement"
)

// The home of a disk may follow its host: if all sessions of the disk come from the machine of one node, the job "homes"
// makes that node the home. A label records the setting, so it needs no field in the cluster state, and backups keep it.
//
// A move is a conversion, which copies the disk and its snapshots. An upgrade of the hosts migrates hundreds of guests
// and then migrates them back, so the job waits until a host has stayed, and moves one disk at a time. Nobody has asked
// for a particular move, so it gives way to a deletion, a rollback or another conversion.
const (
	followLabel = api.HomeLabel + "=" + api.FollowHome
	moveLabel   = api.HomeLabel + "=" + api.MovingHome

	followAfter    = time.Hour // for how long a host must have had all its sessions
	followsPercent = 80        // no move fills a node beyond this

	followingHomes change.Feature = 5 // requests cancel a move
)

func follows(d *disks.Disk) bool { return d != nil && slices.Contains(d.Labels, followLabel) }

// meansFollow reports whether the field Home of a request is api.FollowHome, and not the name of a node.
func meansFollow(s *meta.State, home string) bool {
	return home == api.FollowHome && s.NodeByName(home) == nil
}

// checkCanFollow returns an error if disks of a scheme cannot have a home.
func checkCanFollow(scheme string) error {
	if !strings.HasPrefix(scheme, api.AnyParity) {
		return nil
	}
	return &api.Error{Kind: api.Invalid, Message: "a disk with parity cannot have a home, because its shards are spread over many nodes",
		Advice: "choose --scheme mirror or mirror3, or --home none"}
}

// setFollowingSource is like setSource, but also labels a disk whose home is to follow its host. Such a disk begins without a home,
// except that a clone has the home of its source, and follows if the source does.
func (a diskService) setFollowingSource(ctx context.Context, spec *cluster.DiskSpec, d api.NewDisk) error {
	s, clone := a.node.State(), d.From != "" && !d.Copy
	asked := !clone && meansFollow(s, d.Home)
	if asked {
		d.Home = ""
	}
	if err := a.setSource(ctx, spec, d); err != nil {
		return err
	}
	if _, given := d.Labels[api.HomeLabel]; !given && (asked || clone && follows(s.Disk(spec.FromDisk))) {
		spec.Labels = append(spec.Labels, followLabel)
	}
	if asked {
		return checkCanFollow(spec.Scheme)
	}
	return nil
}

// changeLayout is like rewrite, but also turns following on or off if c names a home.
func (a diskService) changeLayout(ctx context.Context, d *disks.Disk, c api.DiskChange) error {
	s, named := a.node.State(), c.Home != nil
	follow := named && meansFollow(s, *c.Home)
	if follow {
		if err := checkCanFollow(cmp.Or(valueOf(c.Scheme), s.PlacementOf(d.Family).Scheme.String())); err != nil {
			return err
		}
		c.Home = nil
	}
	if c.Scheme != nil || c.Home != nil || c.Class != nil || c.SealedClass != nil || c.Flatten {
		if err := a.cancelMove(ctx, d); err != nil {
			return err
		}
		d = cmp.Or(a.node.State().DiskByID(d.ID), d) // the move may have ended first
	}
	if err := a.rewrite(ctx, d, c, nil); err != nil || !named || follow == follows(d) {
		return err
	}
	label := cluster.DiskChange{RemoveLabels: []string{api.HomeLabel}}
	if follow {
		label = cluster.DiskChange{Labels: []string{followLabel}}
	}
	_, err := a.node.UpdateDisk(meta.BindNames(ctx, d), d.Name, label)
	return a.publish(ctx, err)
}

// moveOf returns the copy that is to replace the data of d, if the job has started it, and otherwise nil.
func moveOf(s *meta.State, d *disks.Disk) *disks.Disk {
	if x := s.CopyOf(d.ID); x != nil && x.Copy.Replaces && slices.Contains(x.Labels, moveLabel) {
		return x
	}
	return nil
}

// cancelMove ends the conversion of a disk if the job has started it.
func (a *core) cancelMove(ctx context.Context, d *disks.Disk) error {
	move := moveOf(a.node.State(), d)
	if move == nil {
		return nil
	}
	err := a.node.DeleteDisk(meta.BindNames(ctx, move), move.Name, false, true)
	if a.node.State().DiskByID(move.ID) == nil { // it is deleted, or it has just replaced the data of d
		err = nil
	}
	return a.commit(ctx, err, "the move of a home was canceled", "disk", d.Name)
}

// HomesJob returns the job that moves homes to their hosts.
func (s *Service) HomesJob() job.Job {
	a := s.diskService
	items := func() []job.Item {
		state := a.node.State()
		if !slices.ContainsFunc(state.Disks(), follows) {
			return nil
		}
		return []job.Item{{Subject: "homes", Name: "the move of homes to their hosts", Idle: !isCalm(state),
			Run: func(t *job.Task) error { return a.moveOneHome(t.Context()) }}}
	}
	return job.Job{Name: "homes", Items: items, Every: 10 * time.Second, Pause: time.Minute, MaxPause: 10 * time.Minute, ReportAfter: time.Hour}
}

// isCalm reports whether a move may begin: the cluster has several nodes, all are in service and run
// petal 0.4, and no disk is being copied. After a copy was canceled for damage, moves wait for followAfter, because the
// same one would begin again at once.
func isCalm(s *meta.State) bool {
	if slices.ContainsFunc(s.Events(), func(e *change.Event) bool {
		return e.Code == change.CopyCanceled && time.Since(e.Time).Abs() < followAfter
	}) {
		return false
	}
	for _, v := range s.DataNodes() {
		if !v.Down.IsZero() || v.Maintenance || v.Draining {
			return false
		}
	}
	return len(s.DataNodes()) > 1 && len(s.Copies()) == 0 && s.Supports(followingHomes)
}

// moveOneHome starts the first move that is due and possible. If there is none, it returns the first obstacle.
func (a diskService) moveOneHome(ctx context.Context) (obstacle error) {
	sessions, omitted := a.monitor.ClusterSessions(ctx)
	s := a.node.State()
	if !isCalm(s) {
		return nil
	}
	if len(omitted) > 0 { // a disk may have another host there
		return errors.New(omitted[0])
	}
	states := health.NewDisks(s, true)
	for _, m := range dueMoves(s, sessions, time.Now()) {
		if states.Of(m.disk).State != api.DiskHealthy {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, copyingTimeout)
		space := cluster.ClassSpace(asking, a.node, s.PlacementOf(m.disk.Family).Classes.Copies)
		cancel()
		err := a.checkRoomToFollow(ctx, s, m, space)
		if err == nil && a.node.State().DiskByID(m.disk.ID) == m.disk {
			if err = a.rewrite(ctx, m.disk, api.DiskChange{Home: new(s.NameOf(m.to))}, []string{moveLabel}); err == nil {
				return nil
			}
		}
		obstacle = cmp.Or(obstacle, err)
	}
	return obstacle
}

// homeMove is a disk and the node on whose machine its host runs.
type homeMove struct {
	disk *disks.Disk
	to   placement.NodeID
}

// dueMoves returns the following disks whose hosts have settled on a node that is not their home.
//
// A disk without a home does not wait, because it is usually new and nearly empty. A clone always waits, because a move ends the sharing
// with its origin.
func dueMoves(s *meta.State, sessions []api.NodeSession, now time.Time) (due []homeMove) {
	machines, byTarget := machinesOf(s), map[string][]api.NodeSession{}
	for _, x := range sessions {
		byTarget[x.Target] = append(byTarget[x.Target], x)
	}
	for _, d := range s.Disks() {
		g := s.PlacementOf(d.Family)
		if !follows(d) || d.ReadOnly || d.Replica || !d.LostSince.IsZero() || g.Scheme.Seals() {
			continue
		}
		_, clone := originOf(s, d)
		from, settled := map[placement.NodeID]bool{}, true
		for _, target := range access.TargetsOf(s, d.ID) {
			for _, x := range byTarget[target] {
				from[machines[addressOf(x.Remote)]] = true
				settled = settled && (g.Home == 0 && !clone || now.Sub(x.Since) >= followAfter)
			}
		}
		for node := range from {
			if len(from) == 1 && settled && node != 0 && node != g.Home && s.HomeUnfitness(s.Node(node), g.Classes.Copies) == 0 && !staysPut(s, d) {
				due = append(due, homeMove{d, node})
			}
		}
	}
	return due
}

// staysPut reports whether a disk has snapshots that keep it from following its host. A disk with clones is usually a template, which a host
// may keep attached without using it. And after a move, the disk could not be rolled back to a snapshot that a conversion leaves behind.
func staysPut(s *meta.State, d *disks.Disk) bool {
	return slices.ContainsFunc(s.Snapshots(d.ID), func(x *disks.Snapshot) bool {
		return len(clonesOf(s, x)) > 0 || x.Family == d.Family && !x.Internal() && !x.Convertible()
	})
}

// machinesOf maps the IP addresses of the nodes to their numbers. An address that several nodes share maps to 0.
func machinesOf(s *meta.State) map[netip.Addr]placement.NodeID {
	machines := map[netip.Addr]placement.NodeID{{}: 0}
	for _, v := range s.DataNodes() {
		for _, text := range slices.Concat(export.Addresses(v), v.Addresses) {
			address := addressOf(text)
			if other, found := machines[address]; !found {
				machines[address] = v.ID
			} else if other != v.ID {
				machines[address] = 0
			}
		}
	}
	return machines
}

// addressOf returns the IP address of "ADDRESS:PORT", or the zero value if the text has another form.
func addressOf(text string) netip.Addr {
	at, _ := netip.ParseAddrPort(text)
	return at.Addr().Unmap()
}

// checkRoomToFollow returns an error if a move would fill the new home or a partner beyond followsPercent. That is stricter than the
// check of other conversions, because a full home also stops the writes to disks without a home.
func (a diskService) checkRoomToFollow(ctx context.Context, s *meta.State, m homeMove, space map[placement.NodeID]query.CopyProgress) error {
	d, g := m.disk, s.PlacementOf(m.disk.Family)
	holders, err := s.HomeHolders(g.Scheme.String(), g.Classes, m.to, time.Now())
	if err != nil {
		return apierr.From(err)
	}
	room := func(id placement.NodeID) uint64 {
		return space[id].Available - min(space[id].Available, space[id].Total/100*(100-followsPercent))
	}
	fullest := slices.MinFunc(holders, func(x, y placement.NodeID) int { return cmp.Compare(room(x), room(y)) })
	if free := room(fullest); free > 0 {
		sizeOf := a.stored(ctx, d.Family)
		own := sizeOf(d.Family, d.Epoch)
		for _, x := range s.Snapshots(d.ID) {
			own += sizeOf(x.Family, x.Epoch)
		}
		tooLarge := own > free
		if !tooLarge { // the estimate omits the latest writes, and the data that a clone shares
			if _, clone := originOf(s, d); clone {
				free -= own
			}
			tooLarge, err = transfer.Exceeds(ctx, a.node, d.Name, "", free)
		}
		if !tooLarge {
			return err
		}
	}
	present, _ := describeHome(s, d)
	return job.Explain(job.NoSpace("no room for the home"),
		fmt.Sprintf("the home of disk %s cannot follow its host to %s, because %s would be more than %d %% full",
			d.Name, s.NameOf(m.to), s.NameOf(fullest), followsPercent),
		fmt.Sprintf("add a drive to %s, or run the host elsewhere; `petal disk set %s --home %s` keeps the disk where it is",
			s.NameOf(fullest), d.Name, cmp.Or(present, api.NoHome)))
}
