package meta

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/internal/command"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
)

// commands has one row for each field of the oneof metapb.Command.kind. A field that a later release adds to a command
// is listed in releaseOfFields.
var commands = commandTable(
	command.Lift(logins.Commands(), edit.logins),
	command.Lift(layout.Commands(), edit.layout),
	command.Lift(disks.Commands(), edit.disks),
	command.Lift(exports.Commands(), edit.exports),
	command.Lift(plans.Commands(), edit.plans),
	ownCommands,
)

// ownCommands lists the commands that no part can apply by itself.
var ownCommands = []commandRow{
	command.Since(1, edit.init),
	command.Since(1, edit.start),
	command.Since(1, edit.createDisk),
	command.Since(1, edit.deleteDisk),

	command.Since(2, edit.join),
	command.Since(2, edit.leave),
	command.Since(2, edit.setCA),
	command.Since(2, edit.note),
	command.Since(2, edit.reconfigure),
	command.Since(2, edit.forceLink),
	command.Since(2, command.Batched(edit.filled)),

	command.Since(3, edit.createAccess),
	command.Since(3, edit.openBrick),
	command.Since(3, edit.removeBrick),
	command.Since(3, command.Batched(edit.dropMember)),
	command.Since(3, edit.shardsChecked),
	command.Since(3, edit.cut),
	command.Since(3, edit.reencrypt),

	command.Since(4, edit.restoreTrash),
	command.Since(4, edit.emptyTrash),
	command.Since(4, edit.acceptLoss),
	command.Since(4, edit.setTrouble),
	command.Since(4, edit.replaceBrick),
	command.Since(4, edit.replaceNode),

	command.Since(5, edit.diverged),
	command.Since(5, edit.copyVerified),
}

// releaseOfFields returns the release that introduced the newest field which msg sets. It returns 0 if all fields
// that msg sets are as old as the command itself. The command must not be accepted until all nodes run that
// release, because an older node would ignore the new field and reach a different state.
func releaseOfFields(msg proto.Message) uint32 {
	var in3, in4, in5, in6 bool
	switch c := msg.(type) {
	case *metapb.CreateDisk:
		in3 = len(c.Acl) > 0 || c.Copy || strings.HasPrefix(c.Scheme, "parity")
		in4 = c.Guard != nil || len(c.Mask)+len(c.Labels) > 0 || c.TargetExists || c.WithSnapshots || c.Home != 0 || c.Sender != "" ||
			c.Classes != nil
		in5 = c.PerBrick != 0
	case *metapb.MapLun:
		in3, in4 = c.Make || len(c.Mask) > 0, c.Guard != nil
	case *metapb.UpdateDisk:
		in3 = c.Rename != "" || c.Limits != nil || c.ByMap != nil
		in4 = len(c.Labels)+len(c.RemoveLabels) > 0 || c.Sender != nil
		in6 = c.IfReceived != "" || c.IfNoGaps
	case *metapb.DeleteDisk:
		in6 = c.Trash != metapb.TrashRule_TRASH_DISPLACE
	case *metapb.UnmapLun:
		in6 = len(c.Disk) > 0
	case *metapb.Access:
		in4 = logins.HasLimits(c) || c.Role == logins.ReplicaRole
		in6 = c.Host != "" || c.Maker != "" || c.Role == logins.CreatorRole
	case *metapb.RemoveAccess:
		in6 = c.MadeTokens != 0
	case *metapb.AddUser:
		in6 = c.Role == logins.CreatorRole
	case *metapb.ChangeUser:
		in6 = c.Role == logins.CreatorRole
	case *metapb.RemoveUser:
		in6 = c.MadeTokens != 0
	case *metapb.SetOpenID:
		in6 = c.MadeTokens != 0 || len(c.Provider.GetCreatorGroups()) > 0
	case *metapb.Schedule:
		in4, in5 = c.AtS != 0 || c.Zone != "" || c.LockS != 0, c.Charged || c.Shortens
	case *metapb.RenameClass:
		in5 = c.HardDisks
	case *metapb.LockSnapshot:
		in5 = c.Charged
	case *metapb.ChangeHost:
		in5 = slices.ContainsFunc(c.Give, (*metapb.ChangeHost_Gift).GetRequireChap)
		in6 = c.Secret != nil || slices.ContainsFunc(c.Give, (*metapb.ChangeHost_Gift).GetExclusive)
	case *metapb.SetAcl:
		in5 = c.IfVersion != ""
	case *metapb.MaskLun:
		in5 = c.IfVersion != ""
	case *metapb.Replication:
		in4, in5 = c.Class != "" || c.SealedClass != "", c.NextKeep != 0 || c.Uncounted || c.Limit != 0
	case *metapb.NoteReplicated:
		in5 = c.Held != nil
	case *metapb.Note:
		in3, in5 = len(c.Lost) > 0, c.LastWrites
	case *metapb.SetCA:
		in4 = c.Revoke || len(c.AccessCertificate)+len(c.EncryptedAccessKey) > 0
	case *metapb.Start:
		in4, in5 = c.TakeAddresses || c.BricksFollow || c.FirstPath != "", c.Sequence != 0
	case *metapb.ReplaceNode:
		in5 = slices.ContainsFunc(c.Bricks, func(b *metapb.FoundBrick) bool { return b.Sequence != 0 })
	case *metapb.Cut:
		in4 = slices.ContainsFunc(c.Disks, (*metapb.CutDisk).GetBeforeShrink)
		in5 = slices.ContainsFunc(c.Disks, func(d *metapb.CutDisk) bool { return d.SourceLostMs != nil })
		in6 = slices.ContainsFunc(c.Disks, func(d *metapb.CutDisk) bool { return d.Trash != metapb.TrashRule_TRASH_DISPLACE })
	case *metapb.SetBackupStore:
		x := c.Store
		in5 = c.Moved || x != nil && (x.Verify != nil || x.LendKey || x.SaveSettings || x.ProofRound != 0 || x.KeyCheckedMs != 0)
	case *metapb.BackupPlan:
		in5 = c.Expiry != metapb.ExpiryRule_EXPIRY_UNCHANGED
	case *metapb.NoteBackup:
		in5 = c.Result.GetLoss() != "" || len(c.Disks) > 0
	case *metapb.SetTrash:
		in6 = c.Initial
	case *metapb.Salvage:
		in6 = c.Force
	case *metapb.UpdateKept:
		leavesLost := func(c *metapb.UpdateKept) bool { return c.Incomplete || c.LostAt != nil }
		in6 = c.IfAway != nil || leavesLost(c) || slices.ContainsFunc(c.More, leavesLost)
	case *metapb.Scrubbed:
		in4, in5 = c.Awaited > 0, len(c.Kept) > 0
	case *metapb.Filled:
		in5 = c.Lost || slices.ContainsFunc(c.More, (*metapb.Filled).GetLost)
	case *metapb.RemoveBrick:
		in4 = c.MayBeFirst
	case *metapb.OpenBrick:
		in4, in5 = c.JournalLost, c.LastWrites || c.Sequence != 0
	case *metapb.BrickFailed:
		in4, in6 = c.Stalled || c.Locked || c.JournalFailed, c.NoSpace
	case *metapb.Confirm:
		in4 = c.Encrypted != nil || c.Class != ""
	case *metapb.BrickSpace:
		in4, in5 = c.Encrypted != nil || c.Class != "", c.Exact
	case *metapb.BumpVVer:
		in3 = c.Hard
	case *metapb.UpdateNode:
		in3 = c.Hosts != nil
	}
	switch {
	case in6:
		return 6
	case in5:
		return 5
	case in4:
		return 4
	case in3:
		return 3
	}
	return 0
}

type commandRow = command.Row[edit]

func commandTable(parts ...[]commandRow) map[protoreflect.MessageDescriptor]commandRow {
	table := map[protoreflect.MessageDescriptor]commandRow{}
	for _, r := range slices.Concat(parts...) {
		table[r.Message] = r
	}
	return table
}

// Command wraps a message such as *metapb.CreateDisk for proposing. It panics if the message is not a command.
func Command(msg proto.Message) *metapb.Command { return command.Wrap(msg) }

// ReleaseOf returns the first release that accepts cmd, or 0 if this program does not know the command.
func ReleaseOf(cmd *metapb.Command) uint32 {
	_, r := unwrap(cmd)
	return r.Release
}

// CommandBy is like Command, and also names the command's requester. Code that has a context uses WithCaller
// instead.
func CommandBy(caller string, msg proto.Message) *metapb.Command {
	cmd := Command(msg)
	cmd.Caller = caller
	return cmd
}

// unwrap returns the message in cmd and its row in the table of commands. If the message sets a field that is
// newer than the command, the returned row has the release of that field. The message is nil if this program
// does not know the command.
func unwrap(cmd *metapb.Command) (proto.Message, commandRow) {
	field := cmd.ProtoReflect().WhichOneof(command.Kinds)
	if field == nil {
		return nil, commandRow{}
	}
	msg, r := cmd.ProtoReflect().Get(field).Message().Interface(), commands[field.Message()]
	r.Release = max(r.Release, releaseOfFields(msg))
	if cmd.Keeps {
		r.Release = max(r.Release, uint32(change.KeptCopies))
	}
	if len(cmd.Names) > 0 {
		r.Release = max(r.Release, uint32(change.BoundNames))
	}
	return msg, r
}

// Apply returns the state after cmd, or s itself and the reason why the command is refused.
// The result depends only on s and cmd, and s does not change.
func (s *State) Apply(cmd *metapb.Command) (*State, error) {
	n := s.edit(cmd)
	if err := n.apply(cmd); err != nil {
		return s, err
	}
	n.Change = change.Begin(&metapb.Command{UnixMs: cmd.UnixMs}, &n.History, &n.Layout) // the following events have no requester
	n.disks().CancelOutdatedSalvages(&s.Catalog)
	n.removeTokensOfFormerHosts(s)
	n.followPolicies(s)
	n.layout().SettleDefaultClass()
	if s.Supports(change.ProtectionAlerts) && cmd.GetAdvanceClock() == nil { // a change that waits has alerted when it was requested
		plans.Edit{Plans: &n.Plans, Change: change.Begin(cmd, &n.History, &n.Layout)}.ReportReductions(&s.Plans)
	}
	if err := plans.CheckRoomForPolicies(&s.Plans, &n.Plans); err != nil {
		return s, err
	}
	if err := disks.CheckLocks(&s.Catalog, &n.Catalog, conv.Time(cmd.UnixMs)); err != nil {
		return s, err
	}
	if err := checkQuotas(s, n.State, conv.Time(cmd.UnixMs)); err != nil {
		return s, err
	}
	return n.State, nil
}

func (n edit) apply(cmd *metapb.Command) error {
	if cmd.GetInit() == nil && n.ClusterID() == (ID{}) {
		return change.Refuse(change.ErrNotFound, "cluster", "it has not been initialized",
			"create a cluster with `petal cluster init`, or join one with `petal node join`")
	}
	msg, r := unwrap(cmd)
	if err := n.RequireRelease(r.Release, cmd.GetReplaceNode().GetName()); err != nil {
		return err
	}
	if msg == nil {
		// A command enters the log only if all members know it. So either the log is damaged, or this node
		// was admitted by force.
		return change.Refuse(change.ErrInvalid, "command", "this version of petal does not know it", "upgrade this node")
	}
	if err := n.checkNames(cmd.Names); err != nil {
		return err
	}
	return r.Apply(n, msg)
}
