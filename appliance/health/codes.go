package health

import (
	"fmt"
	"maps"
	"slices"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
)

// Code identifies a kind of condition. Scripts and alert rules depend on it, so a released code never changes.
type Code string

// The table of all conditions. Each needs a section in docs/troubleshooting.md.
var (
	NoQuorum      = declare("no-quorum", critical, byNotifier)
	NoLease       = declare("no-lease", critical, byNotifier) // a node without a lease must not record anything
	noWitness     = declare("no-witness", warning, recorded)
	quorumAtRisk  = declare("quorum-at-risk", warning, recordedIfAlone)
	healthUnknown = declare("health-unknown", warning, noAlert) // no-quorum alerts

	NodeDown          = declare("node-down", warning, byEvent)
	NodeInMaintenance = declare("node-in-maintenance", info, noAlert)
	NodeSilent        = declare("node-silent", info, noAlert)
	nodeCatchingUp    = declare("node-catching-up", info, noAlert)
	nodeCutOff        = declare("node-cut-off", warning, byEvent)
	NodeSetAside      = declare(meta.SetAsideTrouble, warning, byEvent)
	NodeUnreliable    = declare(meta.UnreliableTrouble, warning, byEvent)
	nodeLost          = declare("node-lost", warning, recordedIfAlone)
	NodeDuplicate     = declare("node-duplicate", critical, byNotifier)
	nodeRemoved       = declare("node-removed", warning, noAlert) // the node is no member, and speaks for no cluster
	nodeStartFailed   = declare("node-start-failed", warning, onlyEvent)
	nodeStateLost     = declare("node-state-lost", warning, onlyEvent)
	clockWrong        = declare("clock-wrong", warning, byEvent)
	clockJumped       = declare("clock-jumped", warning, onlyEvent)

	addressUnavailable = declare("address-unavailable", warning, recordedByNode)
	stateNotSaved      = declare("state-not-saved", critical, recordedByNode)

	BrickFailed      = declare("brick-failed", critical, byEvent)
	BrickMissing     = declare("brick-missing", warning, recorded) // occurs briefly at every start of a node
	brickSlow        = declare("brick-slow", warning, recordedByNode)
	driveFailing     = declare("drive-failing", critical, recordedByNode)
	driveSuspect     = declare("drive-suspect", warning, recordedByNode)
	brickFilling     = declare("brick-filling", warning, byEvent)
	brickFull        = declare("brick-full", critical, recordedByNode)
	brickChecksums   = declare("brick-checksum-errors", warning, recordedByNode)
	brickStateCopy   = declare("brick-state-copy-stale", warning, recordedByNode)
	resyncLacksSpace = declare("resync-no-space", warning, recordedByNode)
	drainBlocked     = declare("drain-blocked", warning, recorded)

	BrickLocked       = declare("brick-locked", critical, recorded) // the delay spares an alert if the key is only late
	brickNotEncrypted = declare("brick-not-encrypted", warning, recorded)
	keysNotEncrypted  = declare("keys-not-encrypted", warning, recordedByNode)
	encryptionOff     = declare("encryption-off", warning, onlyEvent)

	diskLacksCopies = declare("disk-missing-copies", warning, recordedIfAlone)
	diskLacksShards = declare("disk-missing-shards", warning, recordedIfAlone)
	diskUnavailable = declare("disk-unavailable", critical, recorded)
	diskPartLost    = declare("disk-part-lost", critical, recorded)
	dataLost        = declare("data-lost", critical, byEvent)
	blocksLost      = declare("blocks-lost", critical, recordedByNode)
	rangesLost      = declare("ranges-lost", critical, byEvent)
	copyAwaited     = declare("copy-awaited", critical, byEvent)
	copyKept        = declare("copy-kept", warning, recorded)
	CopyDamaged     = declare("copy-damaged", critical, onlyEvent)
	copyCanceled    = declare("copy-canceled", warning, onlyEvent)

	snapshotDegraded    = declare("snapshot-degraded", warning, recordedIfAlone)
	snapshotUnavailable = declare("snapshot-unavailable", warning, recorded)
	snapshotLost        = declare("snapshot-lost", critical, recorded)

	trashDamaged   = declare("trash-damaged", warning, recordedIfAlone)
	trashGaveWay   = declare("trash-gave-way", warning, onlyEvent)
	trashShortened = declare("trash-shortened", warning, onlyEvent)

	diskOverwritten = declare("disk-overwritten", critical, byEvent)
	lockWeakening   = declare("lock-weakening", warning, byEvent)
	lockedSpace     = declare("locked-space", warning, recorded)
	autoLockIdle    = declare("auto-lock-idle", warning, recorded)

	scrubDataLost     = declare("scrub-data-lost", critical, byEvent)
	scrubCopiesDiffer = declare("scrub-copies-differ", critical, byEvent)
	scrubRepairFailed = declare("scrub-repair-failed", warning, byEvent)
	scrubRepaired     = declare("scrub-repaired", warning, onlyEvent)
	scrubOverdue      = declare("scrub-overdue", warning, recorded)

	jobFailing         = declare("job-failing", warning, byEvent)
	jobBehind          = declare("job-behind", warning, recordedByNode)
	mergeFailing       = declare("merge-failing", warning, byEvent)
	copyWaiting        = declare("copy-waiting", warning, byEvent)
	scheduleFailing    = declare("schedule-failing", warning, byEvent)
	scheduleLate       = declare("schedule-late", warning, recorded)
	replicationFailing = declare("replication-failing", warning, byEvent)
	replicationLate    = declare("replication-late", warning, recorded)

	replicaExpiring = declare("replica-history-expiring", warning, recorded)
	replicaRules    = declare("replica-rules-differ", warning, recorded)

	backupFailing  = declare("backup-failing", warning, byEvent)
	backupLate     = declare("backup-late", warning, recorded)
	backupWeakened = declare("backup-weakened", warning, onlyEvent)

	ProtectionReduced = declare("protection-reduced", warning, byEvent)
	retentionShort    = declare("retention-short", warning, recorded)

	backupIncomplete = declare("backup-incomplete", warning, recorded)
	backupDamaged    = declare("backup-damaged", critical, byEvent)

	restoreStalled  = declare("restore-stalled", warning, recorded)
	clusterReplaced = declare("cluster-replaced", critical, byEvent)
	backupInherited = declare("backup-inherited", warning, byEvent)

	notServed          = declare("not-served", critical, recordedByNode)
	targetNotOffered   = declare("target-not-offered", critical, recorded)
	initiatorDuplicate = declare("initiator-duplicate", critical, recordedByNode)
	sessionsNearLimit  = declare("sessions-near-limit", warning, recordedByNode)
	memoryNearLimit    = declare("memory-near-limit", warning, recordedByNode)
	certificateInvalid = declare("certificate-invalid", warning, recordedByNode)
	reloadRefused      = declare("reload-refused", warning, recordedByNode)
	configIgnored      = declare("config-ignored", warning, recordedByNode)
	notifyChanged      = declare("notify-changed", warning, onlyEvent)
	notifyFailing      = declare("notify-failing", warning, recorded) // another receiver may work
)

const critical, warning, info = api.SeverityCritical, api.SeverityWarning, api.SeverityInfo

// alerting is the way in which a condition reaches the webhook and mail.
type alerting int

const (
	noAlert         alerting = iota
	byEvent                  // the change that causes the condition also writes an event; see the table alerts
	onlyEvent                // like byEvent, but the condition is momentary, so the status never shows it
	byNotifier               // package notify sends it without an event
	recorded                 // all nodes see the condition; the Recorder of the first data node that is up records it as a trouble
	recordedIfAlone          // like recorded, but only while the status has none of the outages, which alert by themselves or are intended
	recordedByNode           // only one node sees the condition, and records it as a trouble; the subject is that node, or its brick or job
)

type declaration struct {
	severity string
	alerting alerting
}

var declared = map[Code]declaration{}

func declare(code Code, severity string, a alerting) Code {
	declared[code] = declaration{severity, a}
	return code
}

// Codes returns the codes that a status can contain, in alphabetical order.
func Codes() []Code {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(declared)), func(c Code) bool { return declared[c].alerting == onlyEvent })
}

// Severity returns the severity of the conditions with this code.
func (c Code) Severity() string { return declared[c].severity }

// IsLoss reports whether a condition with this code means that its disk has permanently lost data.
func (c Code) IsLoss() bool { return c == dataLost || c == rangesLost || c == blocksLost }

func (c Code) of(subject api.Subject, message string, fixes ...api.Fix) api.Condition {
	return api.Condition{Code: string(c), Severity: c.Severity(), Subject: subject, Message: message, Fixes: fixes}
}

// fix returns a fix that loses no data. The command may be empty.
func fix(description, command string) api.Fix {
	return api.Fix{Description: description, Command: command}
}

// fixOn returns a fix that loses no data, and whose command must run on the machine of a node.
func fixOn(node, description, command string) api.Fix {
	return api.Fix{Description: description, Command: command, Node: node}
}

// look returns a fix whose command only displays information, or is incomplete until a person adds arguments.
// The command goes into the description and Fix.Suggested instead of Fix.Command, because a program would gain
// nothing by running it.
func look(description, command string) api.Fix {
	return api.Fix{Description: description + ": `" + command + "`", Suggested: command}
}

// newNode returns the fix that sets up one more node. purpose is the beginning of its description.
func newNode(purpose string) api.Fix {
	return api.Fix{Description: purpose + OnNewMachine, Command: "petal setup --token -", Needs: api.NeedsMachine}
}

func lossyFix(description, command string) api.Fix {
	return api.Fix{Description: description, Command: command, LosesData: true}
}

var wholeCluster = api.Subject{Kind: "cluster"}

// subjectOf converts a subject of the cluster state to its form in the API.
func subjectOf(s *meta.State, a change.About) api.Subject {
	switch {
	case a.Type != "" && a.Type != "node" && a.Node != 0:
		return api.Subject{Kind: a.Type, ID: a.ID, Name: a.Name, Node: s.NameOf(a.Node)}
	case a.Type != "":
		return api.Subject{Kind: a.Type, ID: a.ID, Name: a.Name}
	case a.Node != 0:
		return api.Subject{Kind: "node", ID: fmt.Sprint(uint32(a.Node)), Name: s.NameOf(a.Node)}
	}
	return wholeCluster
}

// OnNewMachine ends the description of each fix that needs a new machine. The dashboard omits it, because its form
// creates the token.
const OnNewMachine = "; run on the new machine, and enter a token from `petal cluster token`"
