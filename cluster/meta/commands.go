package meta

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"petal/cluster/meta/metapb"
)

// commands has one row for each field of the oneof metapb.Command.kind: the release that introduced the command,
// and the function that applies it. The function's parameter type selects the command. A field that a later
// release adds to a command is listed in releaseOfFields.
var commands = commandTable(
	row(1, (*State).init),
	row(1, (*State).start),
	row(1, (*State).createDisk),
	row(1, (*State).updateDisk),
	row(1, (*State).deleteDisk),
	row(1, (*State).familyFreed),
	row(1, (*State).createTarget),
	row(1, (*State).deleteTarget),
	row(1, (*State).mapLUN),
	row(1, (*State).unmapLUN),
	row(1, (*State).setACL),
	row(1, (*State).setCHAP),
	row(1, (*State).swapReservation),

	row(2, (*State).join),
	row(2, (*State).leave),
	row(2, (*State).confirm),
	row(2, (*State).updateNode),
	row(2, (*State).brickFailed),
	row(2, (*State).createToken),
	row(2, (*State).deleteToken),
	row(2, (*State).setCA),
	row(2, (*State).note),
	row(2, batched((*State).reopen)),
	row(2, (*State).reconfigure),
	row(2, (*State).fence),
	row(2, batched((*State).fenceConfirm)),
	row(2, batched((*State).rejoined)),
	row(2, batched((*State).filled)),
	row(2, (*State).forceLink),
	row(2, (*State).bumpVVer),
	row(2, (*State).completeBarrier),

	row(3, (*State).brickSpace),
	row(3, (*State).openBrick),
	row(3, (*State).drainBrick),
	row(3, (*State).removeBrick),
	row(3, (*State).drain),
	row(3, (*State).rebalance),
	row(3, (*State).maintain),
	row(3, batched((*State).addMember)),
	row(3, batched((*State).dropMember)),
	row(3, batched((*State).moveShards)),
	row(3, (*State).shardsChecked),
	row(3, (*State).freeze),
	row(3, (*State).setScrub),
	row(3, (*State).scrubbed),
	row(3, (*State).createAccess),
	row(3, (*State).removeAccess),
	row(3, (*State).setDelivery),
	row(3, (*State).hold),
	row(3, (*State).releaseHold),
	row(3, (*State).cut),
	row(3, (*State).deleteSnapshot),
	row(3, (*State).mergeEpoch),
	row(3, (*State).addReference),
	row(3, (*State).stepCopy),
	row(3, (*State).setSchedule),
	row(3, (*State).removeSchedule),
	row(3, (*State).setReplication),
	row(3, (*State).removeReplication),
	row(3, (*State).noteReplicated),
	row(3, (*State).changeGroup),
	row(3, (*State).limitTarget),
	row(3, (*State).maskLUN),
	row(3, (*State).setCHAPUser),
	row(3, (*State).renameTarget),
	row(3, (*State).reencrypt),

	row(4, addUser),
	row(4, changeUser),
	row(4, removeUser),
	row(4, createLoginLink),
	row(4, useLoginLink),
	row(4, setOpenID),
	row(4, setDestination),
	row(4, dropDestination),
	row(4, changeHost),
	row(4, setTrash),
	row(4, shortenTrash),
	row(4, restoreTrash),
	row(4, emptyTrash),
	row(4, acceptLoss),
	row(4, setLostBlocks),
	row(4, sealsRestored),
	row(4, setBackupStore),
	row(4, removeBackupStore),
	row(4, setBackupPlan),
	row(4, removeBackupPlan),
	row(4, noteBackup),
	row(4, (*State).setTrouble),
	row(4, (*State).setGuard),
	row(4, setTimeScale),
	row(4, advanceTimeScale),
	row(4, changeAccess),
	row(4, noteArrival),
	row(4, advanceClock),
	row(4, lockSnapshot),
	row(4, setLockLimit),
	row(4, setAutoLock),
	row(4, recordRewrites),
	row(4, replaceBrick),
	row(4, brickResponds),
	row(4, requireEncryption),
	row(4, setBrickClass),
	row(4, renameClass),
	row(4, (*State).renameSnapshot),
	row(4, replaceNode),
	row(4, advanceConversion),

	row(5, (*State).salvageDisk),
	row(5, batched((*State).updateKept)),
)

// releaseOfFields returns the release that introduced the newest field which msg sets. It returns 0 if all fields
// that msg sets are as old as the command itself. The command must not be accepted until all nodes run that
// release, because an older node would ignore the new field and reach a different state.
func releaseOfFields(msg proto.Message) uint32 {
	var in3, in4, in5 bool
	switch c := msg.(type) {
	case *metapb.CreateDisk:
		in3 = len(c.Acl) > 0 || c.Copy || strings.HasPrefix(c.Scheme, "parity")
		in4 = c.Guard != nil || len(c.Mask)+len(c.Labels) > 0 || c.TargetExists || c.WithSnapshots || c.Home != 0 || c.Sender != "" ||
			c.Classes != nil
	case *metapb.MapLun:
		in3, in4 = c.Make || len(c.Mask) > 0, c.Guard != nil
	case *metapb.UpdateDisk:
		in3 = c.Rename != "" || c.Limits != nil || c.ByMap != nil
		in4 = len(c.Labels)+len(c.RemoveLabels) > 0 || c.Sender != nil
	case *metapb.Access:
		in4 = hasLimits(c) || c.Role == ReplicaRole
	case *metapb.Schedule:
		in4, in5 = c.AtS != 0 || c.Zone != "" || c.LockS != 0, c.Charged || c.Shortens
	case *metapb.RenameClass:
		in5 = c.HardDisks
	case *metapb.LockSnapshot:
		in5 = c.Charged
	case *metapb.SetAcl:
		in5 = c.IfVersion != ""
	case *metapb.MaskLun:
		in5 = c.IfVersion != ""
	case *metapb.Replication:
		in4, in5 = c.Class != "" || c.SealedClass != "", c.NextKeep != 0 || c.Uncounted
	case *metapb.NoteReplicated:
		in5 = c.Held != nil
	case *metapb.Note:
		in3, in5 = len(c.Lost) > 0, c.LastWrites
	case *metapb.SetCA:
		in4 = c.Revoke || len(c.AccessCertificate)+len(c.EncryptedAccessKey) > 0
	case *metapb.Start:
		in4 = c.TakeAddresses || c.BricksFollow || c.FirstPath != ""
	case *metapb.Cut:
		in4 = slices.ContainsFunc(c.Disks, (*metapb.CutDisk).GetBeforeShrink)
		in5 = slices.ContainsFunc(c.Disks, func(d *metapb.CutDisk) bool { return d.SourceLostMs != nil })
	case *metapb.BackupPlan:
		in5 = c.Expiry != metapb.ExpiryRule_EXPIRY_UNCHANGED
	case *metapb.NoteBackup:
		in5 = c.Result.GetLoss() != ""
	case *metapb.Scrubbed:
		in4, in5 = c.Awaited > 0, len(c.Kept) > 0
	case *metapb.RemoveBrick:
		in4 = c.MayBeFirst
	case *metapb.OpenBrick:
		in4, in5 = c.JournalLost, c.LastWrites
	case *metapb.BrickFailed:
		in4 = c.Stalled || c.Locked || c.JournalFailed
	case *metapb.Confirm:
		in4 = c.Encrypted != nil || c.Class != ""
	case *metapb.BrickSpace:
		in4 = c.Encrypted != nil || c.Class != ""
	case *metapb.BumpVVer:
		in3 = c.Hard
	case *metapb.UpdateNode:
		in3 = c.Hosts != nil
	}
	switch {
	case in5:
		return 5
	case in4:
		return 4
	case in3:
		return 3
	}
	return 0
}

type commandRow struct {
	message protoreflect.MessageDescriptor
	release uint32
	apply   func(*State, proto.Message) error
}

func row[M proto.Message](release uint32, apply func(*State, M) error) commandRow {
	var msg M
	return commandRow{msg.ProtoReflect().Descriptor(), release, func(n *State, msg proto.Message) error { return apply(n, msg.(M)) }}
}

// batched wraps the apply function of a command whose field More holds further commands for other links. The
// result applies each of the commands, and fails only if all of them are refused.
func batched[M interface{ GetMore() []M }](apply func(*State, M) error) func(*State, M) error {
	return func(n *State, first M) error {
		err := apply(n, first)
		for _, c := range first.GetMore() {
			if apply(n, c) == nil {
				err = nil
			}
		}
		return err
	}
}

func commandTable(rows ...commandRow) map[protoreflect.MessageDescriptor]commandRow {
	table := map[protoreflect.MessageDescriptor]commandRow{}
	for _, r := range rows {
		table[r.message] = r
	}
	return table
}

var commandKinds = (*metapb.Command)(nil).ProtoReflect().Descriptor().Oneofs().ByName("kind")

// Command wraps a message such as *metapb.CreateDisk for proposing. It panics if the message is not a command.
func Command(msg proto.Message) *metapb.Command {
	cmd, m, fields := &metapb.Command{}, msg.ProtoReflect(), commandKinds.Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); field.Message() == m.Descriptor() {
			cmd.ProtoReflect().Set(field, protoreflect.ValueOfMessage(m))
			return cmd
		}
	}
	panic(fmt.Sprintf("meta: %T is not a command", msg))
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
	field := cmd.ProtoReflect().WhichOneof(commandKinds)
	if field == nil {
		return nil, commandRow{}
	}
	msg, r := cmd.ProtoReflect().Get(field).Message().Interface(), commands[field.Message()]
	r.release = max(r.release, releaseOfFields(msg))
	if cmd.Keeps {
		r.release = max(r.release, uint32(KeptCopies))
	}
	return msg, r
}

// apply returns the state after cmd, or s itself and the reason why the command is refused.
// The result depends only on the arguments.
func apply(s *State, cmd *metapb.Command) (*State, error) {
	n := s.clone()
	if err := n.apply(cmd); err != nil {
		return s, err
	}
	n.cancelOutdatedSalvages(s, cmd.UnixMs)
	if err := checkLocks(s, n, unixMs(cmd.UnixMs)); err != nil {
		return s, err
	}
	if err := checkQuotas(s, n, unixMs(cmd.UnixMs)); err != nil {
		return s, err
	}
	return n, nil
}

func (n *State) apply(cmd *metapb.Command) error {
	if cmd.GetInit() == nil && n.clusterID == (ID{}) {
		return refuse(ErrNotFound, "cluster", "it has not been initialized", "create a cluster with `petal cluster init`, or join one with `petal node join`")
	}
	msg, r := unwrap(cmd)
	if err := n.checkRelease(r.release, cmd.GetReplaceNode().GetName()); err != nil {
		return err
	}
	if msg == nil {
		// A command enters the log only if all members know it. So either the log is damaged, or this node
		// was admitted by force.
		return refuse(ErrInvalid, "command", "this version of petal does not know it", "upgrade this node")
	}
	n.now, n.caller, n.keeps = cmd.UnixMs, cmd.Caller, cmd.Keeps
	defer func() { n.now, n.caller, n.keeps = 0, "", false }()
	return r.apply(n, msg)
}
