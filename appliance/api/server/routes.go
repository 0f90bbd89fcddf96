package server

import (
	"context"
	"encoding/json"
	"io"
	"slices"

	"petal/appliance/api"
	"petal/appliance/api/internal/protocol"
)

type route struct {
	role    api.Role  // the lowest role that may use the operation; permits.go has the details for creators and hosts
	scope   scopeRule // what a token with a prefix, or with the role replica, may do
	pattern string    // method and path
	summary string    // name in /openapi.json and in the audit log
	handler handler
}

const viewer, creator, operator, admin = api.Viewer, api.Creator, api.Operator, api.Admin

func routes(s api.Service) []route {
	return slices.Concat(diskRoutes(s), snapshotRoutes(s), targetRoutes(s), hostRoutes(s), nodeRoutes(s), clusterRoutes(s),
		optional(s, recordRoutes), optional(s, contentsRoutes), optional(s, replicationRoutes), optional(s, monitorRoutes), optional(s, syncRoutes),
		optional(s, userRoutes), optional(s, notifyRoutes), optional(s, savedAccessRoutes),
		optional(s, hostSetupRoutes), optional(s, jobRoutes), optional(s, conditionRoutes), optional(s, doctorRoutes),
		optional(s, policyRoutes),
		optional(s, restoreRoutes),
		optional(s, classRoutes), optional(s, trashRoutes), optional(s, lockRoutes), optional(s, backupRoutes))
}

// optional returns the routes of the interface S, or none if s does not implement it.
func optional[S any](s api.Service, routesOf func(S) []route) []route {
	if part, ok := s.(S); ok {
		return routesOf(part)
	}
	return nil
}

func diskRoutes(s api.Service) []route {
	return []route{
		{viewer, orReplica(ofNames), "GET /v1/disks", "list disks", result(func(ctx context.Context, in *api.DiskSearch) ([]api.Disk, error) {
			disks, err := s.Disks(ctx)
			return in.Filter(disks), err
		})},
		{creator, ofNames, "POST /v1/disks", "create disk", body(s.CreateDisk)},
		{viewer, orReplica(ofDisk), "GET /v1/disks/{name}", "show disk", name(s.Disk)},
		{creator, ofDisk, "PATCH /v1/disks/{name}", "change disk", nameBody(s.ChangeDisk)},
		{operator, orReplica(ofDisk), "DELETE /v1/disks/{name}", "delete disk", action(func(ctx context.Context, in *byDeletion) error {
			return s.DeleteDisk(ctx, in.Name, in.DeleteDisk)
		})},
		{operator, ofDisk, "POST /v1/disks/{name}/seal", "seal disk", name(s.SealDisk)},
		{viewer, ofDisk, "GET /v1/disks/{name}/seal", "show sealing", name(s.Sealing)},
	}
}

func snapshotRoutes(s api.Service) []route {
	return []route{
		{viewer, orReplica(ofNames), "GET /v1/snapshots", "list snapshots", result(func(ctx context.Context, in *byDisk) ([]api.Snapshot, error) {
			if in.Disk == "" && in.Name+in.Cut != "" {
				return s.FindSnapshots(ctx, api.SnapshotSearch{Name: in.Name, Cut: in.Cut})
			}
			return s.Snapshots(ctx, in.Disk)
		})},
		{creator, ofNames, "POST /v1/snapshots", "create snapshots", body(s.CreateSnapshots)},
		{viewer, orReplica(ofDisk), "GET /v1/disks/{name}/snapshots/{snapshot}", "show snapshot",
			result(func(ctx context.Context, in *bySnapshot) (api.Snapshot, error) {
				return s.Snapshot(ctx, in.Name, in.Snapshot)
			})},
		{operator, orReplica(ofDisk), "DELETE /v1/disks/{name}/snapshots/{snapshot}", "delete snapshot",
			action(func(ctx context.Context, in *bySnapshot) error {
				return s.DeleteSnapshot(ctx, in.Name, in.Snapshot)
			})},
		{operator, ofDisk, "POST /v1/disks/{name}/rollback", "roll back disk", nameBody(s.RollBack)},
		{viewer, ofNames, "GET /v1/schedules", "list schedules", plain(s.Schedules)},
		{operator, ofNames, "PUT /v1/schedules", "set schedule", body(s.SetSchedule)},
		{operator, ofSchedule, "DELETE /v1/schedules/{name}", "delete schedule", nameAction(s.DeleteSchedule)},
	}
}

func targetRoutes(s api.Service) []route {
	return []route{
		{viewer, ofNames, "GET /v1/targets", "list targets", plain(s.Targets)},
		{operator, ofNames, "POST /v1/targets", "create target", body(func(ctx context.Context, b protocol.NameBody) (api.Target, error) {
			return s.CreateTarget(ctx, b.Name)
		})},
		{viewer, ofTarget, "GET /v1/targets/{name}", "show target", name(s.Target)},
		{operator, ofTarget, "DELETE /v1/targets/{name}", "delete target", action(func(ctx context.Context, in *byNameForce) error {
			return s.DeleteTarget(ctx, in.Name, in.Force)
		})},
		{operator, ofTarget, "POST /v1/targets/{name}/rename", "rename target", nameBody(s.RenameTarget)},
		{operator, ofTarget, "POST /v1/targets/{name}/luns", "map lun",
			nameBody(func(ctx context.Context, target string, b protocol.MapBody) (api.Target, error) {
				return s.MapDisk(ctx, target, api.Mapping(b))
			})},
		{operator, ofTarget, "DELETE /v1/targets/{name}/luns/{lun}", "unmap lun", action(func(ctx context.Context, in *byLUN) error {
			return s.UnmapLUN(ctx, in.Name, in.LUN, in.Force)
		})},
		{viewer, ofTarget, "GET /v1/targets/{name}/logins", "list logins", name(s.Logins)},
		{viewer, ofNames, "GET /v1/sessions", "list sessions", plain(s.Sessions)},
		{operator, wholeCluster, "DELETE /v1/sessions/{name}", "kill session", nameAction(s.KillSession)},
		{viewer, ofNames, "GET /v1/cluster/sessions", "list sessions of all nodes", plain(s.AllSessions)},
	}
}

func hostRoutes(s api.Service) []route {
	return []route{
		{viewer, ofNames, "GET /v1/groups", "list groups", plain(s.Groups)},
		{operator, ofGroup, "PATCH /v1/groups/{name}", "change group", nameBody(s.ChangeGroup)},
		{operator, ofGroup, "DELETE /v1/groups/{name}", "delete group", nameAction(s.DeleteGroup)},
		{operator, ofTarget, "PUT /v1/targets/{name}/acl", "set acl",
			nameBody(func(ctx context.Context, target string, b protocol.AclBody) (api.Target, error) {
				return s.SetACL(ctx, target, b.Initiators)
			})},
		{operator, ofTarget, "PUT /v1/targets/{name}/luns/{lun}/mask", "mask lun", result(func(ctx context.Context, in *byMask) (api.Target, error) {
			return s.MaskLUN(ctx, in.Name, in.LUN, in.Body.Initiators)
		})},
		{operator, ofTarget, "PATCH /v1/targets/{name}/limits", "limit target", nameBody(s.LimitTarget)},
		{operator, ofTarget, "PUT /v1/targets/{name}/chap", "set chap", nameBody(s.SetCHAP)},
		{operator, ofTarget, "PUT /v1/targets/{name}/chap/{for}", "set chap user", result(func(ctx context.Context, in *byUser) (api.Target, error) {
			return s.SetCHAPUser(ctx, in.Name, in.For, in.Body)
		})},
		{operator, ofTarget, "DELETE /v1/targets/{name}/chap", "clear chap", name(s.ClearCHAP)},
		{viewer, wholeCluster, "GET /v1/discovery/chap", "show discovery chap", plain(s.DiscoveryCHAP)},
		{operator, wholeCluster, "PUT /v1/discovery/chap", "set discovery chap", bodyAction(s.SetDiscoveryCHAP)},
		{operator, ofExports, "POST /v1/disks/{name}/share", "share disk",
			nameBody(func(ctx context.Context, disk string, b protocol.HostsBody) (api.Share, error) {
				return s.ShareDisk(ctx, disk, b.Initiators)
			})},
	}
}

func nodeRoutes(s api.Service) []route {
	return []route{
		{viewer, ofNames, "GET /v1/nodes", "list nodes", plain(s.Nodes)},
		{admin, wholeCluster, "DELETE /v1/nodes/{name}", "remove node", nameAction(s.RemoveNode)},
		{onSocket, wholeCluster, "POST /v1/nodes/{name}/ended", "report end of node",
			action(func(ctx context.Context, in *byNameBody[protocol.EndBody]) error {
				return s.ReportEnd(ctx, in.Name, in.Body.Incarnation)
			})},
		{admin, wholeCluster, "PUT /v1/nodes/{name}/drain", "drain node", action(func(ctx context.Context, in *byNameBody[protocol.OnBody]) error {
			return s.DrainNode(ctx, in.Name, in.Body.On)
		})},
		{operator, wholeCluster, "PUT /v1/nodes/{name}/maintenance", "maintain node",
			nameBody(func(ctx context.Context, node string, b protocol.OnBody) (api.Maintenance, error) {
				return s.MaintainNode(ctx, node, b.On)
			})},
		{admin, wholeCluster, "PUT /v1/nodes/{name}/bricks/{brick}/drain", "drain brick", action(func(ctx context.Context, in *byBrickDrain) error {
			return s.DrainBrick(ctx, in.Name, in.Brick, in.Body.On)
		})},
		{admin, wholeCluster, "DELETE /v1/nodes/{name}/bricks/{brick}", "remove brick", action(func(ctx context.Context, in *byBrick) error {
			return s.RemoveBrick(ctx, in.Name, in.Brick)
		})},
		{admin, wholeCluster, "POST /v1/bricks/replace", "replace brick", body(s.ReplaceBrick)},
		{admin, wholeCluster, "POST /v1/reload", "reload", plainAction(s.Reload)},
		{operator, wholeCluster, "PUT /v1/throttle", "set resync rate", bodyAction(func(ctx context.Context, b protocol.ThrottleBody) error {
			return s.Throttle(ctx, b.Rate)
		})},
		{onSocket, wholeCluster, "PUT /v1/debug/cut", "cut node off",
			bodyAction(func(ctx context.Context, b protocol.OnBody) error { return s.Cut(ctx, b.On) })},
	}
}

func clusterRoutes(s api.Service) []route {
	return []route{
		{viewer, orReplica(ofNames), "GET " + statusPath, "status", plain(s.Status)},
		{viewer, wholeCluster, "GET /v1/activity", "show activity", plain(s.Activity)},
		{viewer, ofNames, "GET /v1/space", "show space", plain(s.Space)},
		{viewer, wholeCluster, "GET /v1/events", "list events",
			result(func(ctx context.Context, in *byAfter) ([]api.Event, error) {
				events, err := s.Events(ctx, in.After)
				return EventsFor(CallerOf(ctx).Role, events), err
			})},
		{operator, wholeCluster, "PUT /v1/rebalance", "rebalance",
			bodyAction(func(ctx context.Context, b protocol.OnBody) error { return s.Rebalance(ctx, b.On) })},
		{operator, wholeCluster, "POST /v1/rebalance", "rebalance now", plainAction(s.RebalanceNow)},
		{viewer, wholeCluster, "GET /v1/moves", "list moves", plain(s.Moves)},
		{viewer, wholeCluster, "GET /v1/links", "list links", plain(s.Links)},
		{admin, wholeCluster, "POST /v1/links/{name}/force", "force link", action(func(ctx context.Context, in *byNameBody[api.ForceLink]) error {
			return s.ForceLink(ctx, in.Name, in.Body)
		})},
		{admin, wholeCluster, "POST /v1/loss", "accept loss", body(s.AcceptLoss)},
		{viewer, wholeCluster, "GET /v1/scrub", "show scrub", plain(s.Scrub)},
		{operator, wholeCluster, "POST /v1/scrub", "scrub now", plain(s.ScrubNow)},
		{admin, wholeCluster, "PATCH /v1/scrub", "change scrub", body(s.ChangeScrub)},
		{admin, wholeCluster, "POST /v1/tokens", "create token", body(s.CreateToken)},
		{viewer, wholeCluster, "GET /v1/access", "list access tokens", plain(s.AccessTokens)},
		{admin, wholeCluster, "POST /v1/access", "create access token", body(s.CreateAccess)},
		{admin, wholeCluster, "PATCH /v1/access/{name}", "change access token", nameBody(s.ChangeAccess)},
		{admin, wholeCluster, "DELETE /v1/access/{name}", "remove access token", action(func(ctx context.Context, in *byRemoval) error {
			return s.RemoveAccessWith(ctx, in.Name, in.Removal)
		})},
		{onSocket, wholeCluster, "POST /v1/cluster/revoke", "revoke all tokens and keys", body(s.Revoke)},
		{admin, wholeCluster, "PATCH /v1/cluster", "change cluster", body(s.ChangeCluster)},
	}
}

func contentsRoutes(s api.ContentsService) []route {
	const contents = "/v1/disks/{name}" + protocol.ContentsPath
	return []route{
		{viewer, ofDisk, "GET /v1/disks/{name}/changes", "list changes",
			download("application/x-ndjson", func(ctx context.Context, in *byContents, w io.Writer) error {
				lines := json.NewEncoder(w)
				return s.Changes(ctx, in.Name, in.Contents, func(r api.Range) error { return lines.Encode(r) })
			})},
		{operator, ofDisk, "GET " + contents, "send contents", download(protocol.StreamType, func(ctx context.Context, in *byContents, w io.Writer) error {
			return s.Send(ctx, in.Name, in.Contents, w)
		})},
		{operator, orReplica(ofDisk), "POST " + contents, "receive contents", result(func(ctx context.Context, in *byReceive) (api.Disk, error) {
			return s.Receive(ctx, in.Name, in.Receive, in.body)
		})},
	}
}

func replicationRoutes(s api.ReplicationService) []route {
	return []route{
		{viewer, ofNames, "GET /v1/replications", "list replications", plain(s.Replications)},
		{operator, wholeCluster, "PUT /v1/replications", "set replication", body(s.SetReplication)},
		{operator, wholeCluster, "DELETE /v1/replications/{name}", "delete replication", nameAction(s.DeleteReplication)},
		{operator, ofReplication, "POST /v1/replications/{name}/now", "replicate now", name(s.ReplicateNow)},
		{operator, ofNames, "POST /v1/takeover", "take over replicas", body(s.TakeOver)},
		{operator, ofNames, "POST /v1/yield", "yield disks", body(s.Yield)},
		{viewer, orReplica(ofDisk), "GET /v1/disks/{name}/reached", "show reached", result(func(ctx context.Context, in *byReached) (api.Offset, error) {
			return s.Reached(ctx, in.Name, in.Reached)
		})},
	}
}

func lockRoutes(s api.LockService) []route {
	return []route{
		{viewer, ofNames, "GET /v1/locks", "list locks", plain(s.Locks)},
		{admin, wholeCluster, "PUT /v1/locks/limit", "set lock limit", bodyAction(s.SetLockLimit)},
		{operator, ofDisk, "PUT /v1/disks/{name}/snapshots/{snapshot}/lock", "lock snapshot",
			result(func(ctx context.Context, in *byLock) (api.Snapshot, error) {
				return s.LockSnapshot(ctx, in.Name, in.Snapshot, in.Body)
			})},
		{operator, ofDisk, "PUT /v1/disks/{name}/auto-lock", "set automatic lock", nameBody(s.SetAutoLock)},
		{operator, ofDisk, "POST /v1/disks/{name}/auto-lock/dismiss", "dismiss alarm", nameBody(s.DismissAlarm)},
	}
}

func monitorRoutes(s api.MonitorService) []route {
	return []route{
		{operator, wholeCluster, "POST /v1/notify/test", "test notifications", plain(s.TestNotify)},
		{admin, wholeCluster, "GET /v1/diagnostics", "show diagnostics", plain(s.Diagnostics)},
	}
}

func syncRoutes(s api.SyncService) []route {
	return []route{{viewer, ofNames, "GET /v1/sync", "catch up", plainAction(s.Sync)}}
}

func conditionRoutes(s api.ConditionService) []route {
	return []route{{viewer, wholeCluster, "GET /v1/peer-conditions", "list the conditions of other nodes", plain(s.PeerConditions)}}
}

func doctorRoutes(s api.DoctorService) []route {
	return []route{{operator, wholeCluster, "POST /v1/doctor", "check the surroundings", plain(s.Doctor)}}
}

func jobRoutes(s api.JobService) []route {
	return []route{{viewer, wholeCluster, "GET /v1/jobs", "list jobs", plain(s.Jobs)}}
}
