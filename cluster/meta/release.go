package meta

import (
	"fmt"
	"slices"
	"strings"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// Release is the number of this release. A cluster's servers are at most one
// release apart, and commands that a release brought are accepted once every
// member has it:
//
//	1  one node: disks, targets, reservations
//	2  several nodes: members, links, leases, barriers
//	3  what a unit shares over all nodes, recovery of a lost majority, data that moves, parity, scrubs
//	4  inherited access rules, failures of background work, the authors of events
//
// What apply makes of a command never changes, since a log that an older release
// wrote is applied again: other behaviour is asked for by a new field of the
// command, which proposers set only where State.Release says that all know it.
const Release = 4

// ReleaseToAnnounce returns the release that server self names when it starts. That is Release,
// unless another member is more than one release behind. The server then acts as the newest
// release that this member accepts, and announces a later one at its next start.
func ReleaseToAnnounce(s *State, self placement.NodeID) uint32 {
	release := uint32(Release)
	for _, v := range s.Nodes() {
		if v.ID != self && !v.Leaving {
			release = min(release, v.Release+1)
		}
	}
	return release
}

// since returns the release that introduced a command; it is 1 if the command is not
// listed.
func since(cmd *metapb.Command) uint32 {
	switch k := cmd.Kind.(type) {
	case *metapb.Command_SetTrouble, *metapb.Command_SetGuard, *metapb.Command_RenameSnapshot:
		return 4
	case *metapb.Command_CreateDisk:
		if k.CreateDisk.Guard != nil || len(k.CreateDisk.Mask) > 0 || k.CreateDisk.TargetExists {
			return 4
		}
		if len(k.CreateDisk.Acl) > 0 || k.CreateDisk.Copy || strings.HasPrefix(k.CreateDisk.Scheme, "parity") {
			return 3
		}
	case *metapb.Command_Note:
		if len(k.Note.Lost) > 0 {
			return 3
		}
		return 2
	case *metapb.Command_MapLun:
		if k.MapLun.Guard != nil {
			return 4
		}
		if k.MapLun.Make || len(k.MapLun.Mask) > 0 {
			return 3
		}
	case *metapb.Command_ChangeGroup, *metapb.Command_LimitTarget, *metapb.Command_MaskLun, *metapb.Command_SetChapUser, *metapb.Command_RenameTarget, *metapb.Command_Reseal:
		return 3
	case *metapb.Command_UpdateDisk:
		if k.UpdateDisk.Rename != "" || k.UpdateDisk.Limits != nil || k.UpdateDisk.ByMap != nil {
			return 3
		}
	case *metapb.Command_BumpVver:
		if k.BumpVver.Hard {
			return 3
		}
		return 2
	case *metapb.Command_UpdateServer:
		if k.UpdateServer.Hosts != nil {
			return 3
		}
		return 2
	case *metapb.Command_Join, *metapb.Command_Leave, *metapb.Command_Confirm, *metapb.Command_Reopen,
		*metapb.Command_Reconfigure, *metapb.Command_Fence, *metapb.Command_FenceConfirm, *metapb.Command_Rejoined, *metapb.Command_Filled,
		*metapb.Command_ForceLink, *metapb.Command_CompleteBarrier, *metapb.Command_CreateToken,
		*metapb.Command_DeleteToken, *metapb.Command_SetCa, *metapb.Command_BrickFailed:
		return 2
	case *metapb.Command_BrickSpace, *metapb.Command_AddMember, *metapb.Command_DropMember, *metapb.Command_Drain, *metapb.Command_Rebalance,
		*metapb.Command_OpenBrick, *metapb.Command_Maintain, *metapb.Command_DrainBrick, *metapb.Command_RemoveBrick,
		*metapb.Command_CreateAccess, *metapb.Command_RemoveAccess, *metapb.Command_SetDelivery,
		*metapb.Command_Hold, *metapb.Command_ReleaseHold, *metapb.Command_Cut, *metapb.Command_DeleteSnapshot, *metapb.Command_FoldNode, *metapb.Command_AddReference, *metapb.Command_SetSchedule, *metapb.Command_RemoveSchedule,
		*metapb.Command_SetReplication, *metapb.Command_RemoveReplication, *metapb.Command_NoteReplicated, *metapb.Command_StepCopy,
		*metapb.Command_MoveShards, *metapb.Command_ShardsChecked, *metapb.Command_Freeze, *metapb.Command_SetScrub, *metapb.Command_Scrubbed:
		return 3
	}
	return 1
}

// enabled refuses a command that some member does not know yet.
func (n *State) enabled(cmd *metapb.Command) error {
	if need := since(cmd); len(n.nodes) > 0 && need > n.Release() {
		var old []string
		for _, v := range n.Nodes() {
			if v.Release < need {
				old = append(old, v.Name)
			}
		}
		return refuse(ErrInvalid, "", fmt.Sprintf("all nodes need release %d for that: upgrade %s first", need, strings.Join(old, " and ")),
			"`petal cluster status` shows how far the upgrade is")
	}
	return nil
}

// needsRelease3 reports whether the state holds facts that release 2 would ignore: the
// public keys of servers, further bricks, servers that are drained or in maintenance,
// placements without a table, members of links that do not follow from the ring, disks that
// have lost data, shards, scrubs, groups of initiators, and limits of targets and disks.
func (n *State) needsRelease3() bool {
	if n.shards.len()+n.scrubs.len() > 0 || n.scrub != (Scrub{}) {
		return true
	}
	if len(n.trust.keys) > 0 || n.hasLoss() || slices.ContainsFunc(n.DataNodes(), func(v *Node) bool { return v.Draining || v.Maintenance }) {
		return true
	}
	if n.groups.len() > 0 || slices.ContainsFunc(n.Targets(), (*Target).Limited) || slices.ContainsFunc(n.Disks(), func(d *Disk) bool { return d.Limits != Limits{} || d.ByMap }) {
		return true
	}
	for _, g := range n.gmaps {
		if g.Uniform {
			return true
		}
	}
	for _, v := range n.nodes {
		if len(v.Further)+len(v.Hosts) > 0 || v.FirstDraining {
			return true
		}
	}
	for _, l := range n.links.all() {
		if !n.asBegun(l) {
			return true
		}
	}
	return false
}
