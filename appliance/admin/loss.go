package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/transfer"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// AcceptLoss gives up the data on those bricks of the selected nodes that are out of service, the copies that their bricks in service
// keep, or the copies that are away. The request must say which. Otherwise a request that is repeated, early or late would
// erase what can repair the loss.
func (a links) AcceptLoss(ctx context.Context, in api.AcceptLoss) (api.AcceptedLoss, error) {
	s := a.node.State()
	releases := in.OlderCopies || in.AwayCopies
	if releases && len(in.Nodes) == 0 {
		return api.AcceptedLoss{}, &api.Error{Kind: api.Invalid, Message: "no node is named whose copies of lost data are to be given up",
			Advice: "`petal status --cluster` shows the drives that keep such copies"}
	}
	ids, err := nodesToGiveUp(s, in.Nodes)
	if err != nil {
		return api.AcceptedLoss{}, err
	}
	out := api.AcceptedLoss{Nodes: []string{}}
	var bricks []placement.Brick
	var kept []layout.KeptCopy
	for _, id := range ids {
		failed := s.OutOfService(id)
		copies := selectCopies(s, id, in)
		switch {
		case len(copies) > 0:
			kept = append(kept, copies...)
		case !releases && len(failed) > 0:
			bricks = append(bricks, failed...)
		default:
			return out, nothingToGiveUp(s, id, in)
		}
		out.Nodes = append(out.Nodes, s.NameOf(id))
	}
	cmds, removals := []proto.Message{layout.AcceptLoss(bricks)}, disks.Forecast{}
	if releases {
		if cmds, removals, err = planRelease(s, out.Nodes, kept); err != nil {
			return out, err
		}
	}
	given := append(slices.Clone(bricks), s.KeptBricks(kept)...)
	out.GivenUp = append([]string{}, s.BrickNames(given)...)
	out.Losses = append([]string{}, slices.Concat(s.ForecastLoss(bricks), s.ForecastRisks(bricks, given), removals)...)
	if in.DryRun || len(given) == 0 {
		return out, nil
	}
	err = checkMayLoseData(ctx, s)
	for i := 0; i < len(cmds) && err == nil; i++ {
		err = a.node.Submit(ctx, cmds[i])
	}
	return out, a.commit(ctx, err, "loss accepted", "nodes", out.Nodes)
}

// planRelease returns the commands that give up some copies on the named nodes, and what else they cost. During an upgrade, it accepts
// only nodes that are down, and removes them. The upgrade could not end with them, and a removal is refused if the node has just returned.
func planRelease(s *meta.State, nodes []string, copies []layout.KeptCopy) (cmds []proto.Message, removals disks.Forecast, _ error) {
	err := checkUpgraded(s, "a copy of lost data cannot be given up")
	if err == nil {
		return []proto.Message{s.ReleaseIfUnchanged(copies)}, nil, nil
	}
	for _, name := range nodes {
		if s.NodeByName(name).Down.IsZero() {
			return nil, nil, err
		}
		cmds = append(cmds, &metapb.Leave{Name: name})
		removals = append(removals, "node "+name+" itself, because only its removal gives up its copies during an upgrade")
	}
	return cmds, removals, nil
}

// selectCopies returns the copies of lost data on a node that are of the kinds which a request names.
func selectCopies(s *meta.State, node placement.NodeID, in api.AcceptLoss) []layout.KeptCopy {
	return slices.DeleteFunc(s.Needed(), func(k layout.KeptCopy) bool {
		selected := in.OlderCopies && s.KeptReadable(k) || in.AwayCopies && s.Away(k)
		return k.Node != node || !selected
	})
}

func nothingToGiveUp(s *meta.State, node placement.NodeID, in api.AcceptLoss) error {
	refusal := &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("there is nothing to give up on node %s: ", s.NameOf(node)),
		Advice: "`petal status --cluster` shows which nodes are down, which drives have failed, and which keep older copies"}
	switch {
	case in.AwayCopies:
		refusal.Message += "no drive that was given up is still away with a copy of lost data"
	case in.OlderCopies:
		refusal.Message += "no drive in service keeps an older copy of lost data"
	default:
		refusal.Message += "its drives are in service, or were given up already"
	}
	switch {
	case len(selectCopies(s, node, api.AcceptLoss{OlderCopies: true})) > 0:
		refusal.Advice = "a drive in service keeps an older copy of lost data, which `petal disk set DISK --clear-loss` uses; --older-copies gives that copy up"
	case len(selectCopies(s, node, api.AcceptLoss{AwayCopies: true})) > 0:
		refusal.Advice = "a drive that was given up may still return with lost data; if it will never return, --away-copies gives up its copy"
	}
	return refusal
}

// checkDispensable refuses to remove or replace the selected bricks while one of them may return with lost data.
func (a *core) checkDispensable(ctx context.Context, selected func(placement.Brick) bool) error {
	if err := a.node.Sync(ctx); err != nil { // another node may just have given the brick up
		return apierr.From(err)
	}
	return apierr.From(a.node.State().CheckDispensable(selected))
}

// nodesToGiveUp resolves node names. It also accepts the name of a node that is no longer a member, if the
// cluster is still waiting for that node's data. If no names are given, it returns every node that has data
// for which the cluster is waiting.
func nodesToGiveUp(s *meta.State, names []string) (ids []placement.NodeID, _ error) {
	var awaited []placement.NodeID
	for _, b := range s.AwaitedBricks() {
		awaited = append(awaited, b.Server)
	}
	if len(names) == 0 {
		return slices.Compact(awaited), nil
	}
	for _, name := range names {
		if i := slices.IndexFunc(awaited, func(id placement.NodeID) bool { return s.NameOf(id) == name }); i >= 0 {
			ids = append(ids, awaited[i])
			continue
		}
		node, err := findNode(s, name)
		if err != nil {
			return nil, err
		}
		ids = append(ids, node.ID)
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}

// checkClearable refuses to clear a loss without a salvage while a drive that can repair it is away. The cluster state does not refuse that
// during an upgrade. Without force, it refuses to uncover blocks that no copy can fill.
//
// It also refuses a request that only clears a disk's loss, if the disk has lost blocks and the request would have no
// effect. Blocks that were lost individually, as in a received disk, stay unreadable until a host overwrites them.
func checkClearable(s *meta.State, d *disks.Disk, c api.DiskChange) error {
	if !c.ClearLoss || len(s.NeededBy(d)) > 0 {
		return nil
	}
	if err := s.CheckNoneAway(d); err != nil {
		return apierr.From(err)
	}
	if err := s.CheckFillable(d); err != nil && !c.Force {
		return apierr.From(err)
	}
	if c != (api.DiskChange{ClearLoss: true, Force: c.Force}) || d.Loss != (disks.Loss{}) {
		return nil
	}
	for _, x := range s.ListLost() {
		if x.Disk.ID != d.ID || x.Snapshot != nil {
			continue
		}
		advice := "on a host, overwrite or discard the ranges that `petal status` lists"
		if d.Replica {
			advice = "overwrite the lost ranges of the original disk; the next replication then repairs the replica"
		}
		return &api.Error{Kind: api.Invalid, Advice: advice, Message: fmt.Sprintf(
			"--clear-loss cannot make the lost blocks of disk %q (%s) readable, so nothing was changed",
			d.Name, phrase.Size(min(d.Size, x.Blocks*placement.BlockSize)))}
	}
	return nil
}

// salvageWait is how long a request waits for the lost blocks of a disk to be filled.
const salvageWait = 20 * time.Second

// salvage clears the loss of a disk after filling its lost blocks from the kept copies. If that takes long, it continues
// in the background.
func (a diskService) salvage(ctx context.Context, d *disks.Disk, force bool) error {
	if err := checkUpgraded(a.node.State(), fmt.Sprintf("the lost blocks of disk %q cannot be filled", d.Name)); err != nil {
		return err
	}
	earlier, listed := a.node.State().Events(), lostOutsideGaps(a.node.State(), d)
	if err := a.node.Submit(ctx, &metapb.Salvage{Disk: d.ID[:], Force: force}); err != nil {
		return apierr.From(err)
	}
	for end := time.Now().Add(salvageWait); slices.ContainsFunc(a.node.State().Kept(), func(k layout.KeptCopy) bool { return k.Salvaging(d.ID) }); {
		if time.Now().After(end) {
			api.Warn(ctx, "the lost blocks are still being filled from an older copy; `petal status jobs` shows the progress, "+
				"and `petal status events` the result; "+salvageCaveat)
			return nil
		}
		select {
		case <-ctx.Done():
			return apierr.From(ctx.Err())
		case <-time.After(100 * time.Millisecond):
		}
	}
	if err := a.checkFilled(ctx, d, listed); err != nil {
		return err
	}
	return salvageResult(ctx, a.node.State(), d.ID, earlier)
}

// lostOutsideGaps returns the runs of blocks that a disk without gaps has lost.
func lostOutsideGaps(s *meta.State, d *disks.Disk) []disks.Run {
	for _, x := range s.ListLost() {
		if x.Disk.ID == d.ID && x.Snapshot == nil && d.Gaps == nil {
			return x.Runs
		}
	}
	return nil
}

// checkFilled reads the start of each run that was lost before a salvage. A kept copy cannot fill the blocks that a disk has received as lost.
func (a diskService) checkFilled(ctx context.Context, d *disks.Disk, runs []disks.Run) error {
	for _, r := range runs {
		switch lost, err := transfer.IsLost(ctx, a.node, d, r.First*placement.BlockSize); {
		case err != nil:
			return apierr.From(err)
		case lost:
			return &api.Error{Kind: api.Invalid, Advice: "on a host, overwrite or discard the ranges that `petal status` lists",
				Message: fmt.Sprintf("some blocks of disk %q stay lost, because no older copy can supply them", d.Name)}
		}
	}
	return nil
}

// checkUpgraded refuses to use or release a kept copy during an upgrade. Older nodes cannot record that blocks stay lost, and would
// release a copy whose drive has just returned.
func checkUpgraded(s *meta.State, refusal string) error {
	if err := s.CheckSupported(change.LastingRepairs); err != nil {
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("%s during an upgrade: %v", refusal, err),
			Advice: "finish the upgrade, and repeat this command; the older copy is kept meanwhile; --away-copies removes a node that is down for good"}
	}
	return nil
}

// salvageCaveat states what a salvage cannot guarantee, however it ends.
const salvageCaveat = "the filled blocks lack later writes, and after --force some may read as zeros or older data: check the data on a host"

// salvageResult tells the caller how the salvage of a disk has ended. The last argument has the events from before it began.
func salvageResult(ctx context.Context, s *meta.State, disk meta.ID, earlier []*change.Event) error {
	d := s.DiskByID(disk)
	if d == nil {
		return apierr.From(disks.NoDiskWithID(disk))
	}
	logged := func(code change.EventCode) bool {
		return slices.ContainsFunc(s.Events(), func(e *change.Event) bool {
			return e.Code == code && e.About.ID == meta.UUID(disk) && (len(earlier) == 0 || e.Number > earlier[len(earlier)-1].Number)
		})
	}
	switch away := s.AwayBricks(s.CanRepair(d)); {
	case logged(disks.SalvageIncomplete):
		return &api.Error{Kind: api.Invalid,
			Message: fmt.Sprintf("some blocks of disk %q stay lost, because no older copy can supply them; elsewhere, %s", d.Name, salvageCaveat),
			Advice: "on a host, overwrite the lost ranges that `petal status` and `petal status events` name, and repeat this command; " +
				"if too much stays lost, give up the older copy with `petal cluster accept-loss --older-copies NODE`, and repeat it with --force"}
	case len(away) > 0 && (logged(disks.PartlySalvaged) || d.Loss == disks.Loss{}):
		api.Warn(ctx, fmt.Sprintf("other blocks of disk %s stay lost, because %s may still return with them; repeat this command after it has "+
			"returned, or after `petal cluster accept-loss --away-copies %s`", d.Name, phrase.And(s.BrickNames(away)), s.NameOf(away[0].Server)))
	case d.Loss != disks.Loss{}:
		return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("the filling of the lost blocks of disk %q was interrupted, so its loss remains", d.Name),
			Advice: "`petal status events` shows the reason; repeat the command"}
	}
	api.Warn(ctx, "the lost blocks were filled from an older copy; "+salvageCaveat)
	return nil
}
