package link

import (
	"fmt"
	"time"

	"petal/placement"
)

// Record is one write of a bucket, as the machine knows it.
type Record struct {
	Bucket   placement.Bucket
	Stamp    placement.Stamp
	Excluded placement.Members // members that lack it, as its journal record says (R8)
	Ref      uint64            // the shell's own name for it, which the machine only returns
}

// Entry is a stamp of a bucket in the list of a message.
type Entry struct {
	Bucket placement.Bucket
	Stamp  placement.Stamp
}

// ListMax is the greatest number of entries in a message.
const ListMax = 512

// MsgKind is the kind of a message.
type MsgKind uint8

// All messages between two members travel on one ordered connection. When it goes down,
// everything in flight may be lost; nothing is lost otherwise.
const (
	MsgReplicate MsgKind = iota + 1 // head: a record; the shell adds the data
	MsgAck                          // the sender has Bucket durably up to Stamp
	MsgCommitted                    // head: the stamps in List are committed
	MsgAsk                          // head: asks how far the member's records go; answered by Summary or Rejoin
	MsgSummary                      // in sync: List is the last durable stamp of each bucket
	MsgWant                         // head: requests Bucket's records after Prev up to Stamp
	MsgRecover                      // a record of an earlier ver, with its own stamp; Prev is the one before it
	MsgSyncPoint                    // what the receiver lacks of Bucket up to Stamp; the shell adds the marks
	MsgOpened                       // head: every record is durable on every member; commit and serve
	MsgRejoin                       // out of sync: requests to rejoin; List as in Summary
)

var msgNames = [...]string{
	MsgReplicate: "Replicate", MsgAck: "Ack", MsgCommitted: "Committed", MsgAsk: "Ask", MsgSummary: "Summary",
	MsgWant: "Want", MsgRecover: "Recover", MsgSyncPoint: "SyncPoint", MsgOpened: "Opened", MsgRejoin: "Rejoin",
}

func (k MsgKind) String() string { return name(msgNames[:], uint8(k), "message") }

// Msg is a message from one member to another. Fields that a kind does not use are
// zero.
type Msg struct {
	Kind        MsgKind
	Ver         uint64            // of the link; all kinds (R1)
	Bucket      placement.Bucket  // Replicate, Ack, Want, Recover, SyncPoint
	Stamp       placement.Stamp   // Replicate, Ack, Want, Recover, SyncPoint
	Prev        placement.Stamp   // Want, Recover; SyncPoint: records up to here are common
	Committed   placement.Stamp   // Replicate: what else of the bucket is committed
	Excluded    placement.Members // Replicate, Recover
	Session     uint64            // Rejoin, SyncPoint, Opened: the attempt to rejoin that it belongs to; 0 in SyncPoint, Opened: R10
	First, Last bool              // Summary, Rejoin, SyncPoint come in parts
	List        []Entry           // Committed, Summary, Rejoin: at most ListMax. In effects valid until the next Step
}

// EventKind is the kind of an event.
type EventKind uint8

const (
	// EventConfig: the raft state up to Index is applied and contains Config. The shell
	// passes this event at every application, so that leases begin to count (R5), but
	// not before this process's own Start has been applied.
	EventConfig EventKind = iota + 1
	// EventLease: the node was granted a lease until Until, which counts once Index
	// is applied. If Until is zero, the lease is given up.
	EventLease
	// EventFence: the link's configuration Ver is being replaced by one that may lack
	// this node. The machine stops and confirms that.
	EventFence
	EventUp   // the ordered connection to Member is up, with nothing sent on it
	EventDown // it is down, and everything in flight is lost
	// EventAppended: the brick took Rec, after Admit or Accept returned Take under the
	// same lock. At a member that is not head, Committed is the message's.
	EventAppended
	// EventDurable: Rec is durable in the brick or, if Failed, never will be.
	EventDurable
	// EventMessage: Msg came from Member. EventAppended takes the place of this event
	// for a Replicate or Recover for which Accept returned Take.
	EventMessage
	EventMarked          // EffectMark of Rec is durable
	EventDiscarded       // EffectDiscard of Rec is durable
	EventVersionRecorded // EffectRecordVersion of Ver is durable
	EventSyncPointSent   // EffectSendSyncPoint to Member of Bucket is done: its last part is in progress in the ordered connection
	EventSyncPointStored // EffectFinishSyncPoint of Bucket is durable
	EventDropped         // an EffectDropMarks is durable
	EventRepaired        // the brick, which failed a record for lack of space or was too slow to rejoin, works again
	EventTick            // time has passed; see Machine.TickIn
)

var eventNames = [...]string{
	EventConfig: "config", EventLease: "lease", EventFence: "fence", EventUp: "up", EventDown: "down",
	EventAppended: "appended", EventDurable: "durable", EventMessage: "message", EventMarked: "marked",
	EventDiscarded: "discarded", EventVersionRecorded: "witnessed", EventSyncPointSent: "sync-point-sent",
	EventSyncPointStored: "sync-point-stored", EventDropped: "dropped", EventRepaired: "mended", EventTick: "tick",
}

func (k EventKind) String() string { return name(eventNames[:], uint8(k), "event") }

// Event is something that happened. Fields that a kind does not use are ignored.
type Event struct {
	Kind      EventKind
	Config    placement.Config // Config
	Index     uint64           // Config, Lease: raft index
	Until     time.Duration    // Lease, on the clock of Step's now
	Ver       uint64           // Fence, VersionRecorded
	Member    placement.Member // Up, Down, Message, SyncPointSent
	Bucket    placement.Bucket // SyncPointSent, SyncPointStored
	Session   uint64           // SyncPointSent
	Rec       Record           // Appended, Durable, Marked, Discarded
	Committed placement.Stamp  // Appended
	Failed    bool             // Durable
	Msg       *Msg             // Message; not kept
}

// EffectKind is the kind of an effect.
type EffectKind uint8

const (
	// EffectSend: send Msg to Member. The shell adds the data of Rec to a Replicate.
	// Sending may fail silently if the connection is down.
	EffectSend EffectKind = iota + 1
	// EffectCommit: Rec is committed (R2). It is visible from now on, the operation
	// that waits for it is answered, and its result is remembered (R12).
	EffectCommit
	// EffectDiscard: this member was excluded with Rec in doubt, and the members that
	// stayed in sync do not have Rec (R9). Make the record void, durably, and then pass
	// EventDiscarded. The operation that waits for it is told to look for the new head.
	EffectDiscard
	// EffectMark: Members lack Rec too, although its journal record does not say so.
	// Pass EventMarked when that is durable (R7, R8).
	EffectMark
	// EffectRecordVersion: the brick stores Ver and whether this member is alone in sync
	// under it (R14). Then pass EventVersionRecorded.
	EffectRecordVersion
	// EffectSendRange: Member lacks the records of Bucket after Prev up to Stamp. Send
	// each as Recover, in order, with Members added to its Excluded. The shell reads
	// records that have left the journal from the chunks, and their stamps from the
	// index (R11). If the index no longer has them, send SyncPoint with Session 0,
	// Stamp and Prev, every block that this node has of the bucket (not those that it
	// misses), and what goes with every SyncPoint (see EffectSendSyncPoint).
	EffectSendRange
	// EffectSendSyncPoint: send SyncPoint to Member, with Common as its Prev: the marks
	// of Bucket for Member, and by the index all records of it after Prev up to Till
	// that do not name Member. If the index does not have all of those, or with All,
	// send instead every block that this node has of the bucket (not those that it
	// misses). First make durable that this member's own records of the bucket up to
	// Stamp are committed: it may become the only one that has the marked blocks, and
	// must not take them for a tail after a crash. Then pass EventSyncPointSent. No
	// record of the bucket is in flight, and none is admitted meanwhile.
	//
	// With Blank, the data that Member has is invalid: send every block that this
	// node has of the bucket, and every one that it misses itself. Marks and index do
	// not matter.
	//
	// With All the machine does not know what both have in common. The shell finds it
	// in the bucket's history: the greatest committed stamp not after Prev. If the
	// history does not go back so far, it is the zero Stamp. But while this node
	// misses blocks of the bucket, it sends no SyncPoint in that case: Member might
	// discard a tail that was committed, and that is the last copy of those blocks.
	//
	// Every SyncPoint is accompanied by the marks of Bucket for all other members out
	// of sync, and by its history: Member may be head next, and let them rejoin.
	EffectSendSyncPoint
	// EffectStoreSyncPoint: the message in hand is a part of a SyncPoint. Store its
	// blocks as missing here, after the commits of this Step and before anything
	// appended later, and store the marks and history that came with it.
	EffectStoreSyncPoint
	// EffectFinishSyncPoint: when all of Bucket's SyncPoint is durable, make Stamp the
	// bucket's last committed stamp, durably. Then pass EventSyncPointStored.
	EffectFinishSyncPoint
	// EffectDropMarks: forget all marks for Member that were made under a lower Ver,
	// then pass EventDropped. Either Member is in sync and has stored what it lacks as
	// missing blocks of its own, or this node is out of sync, and the head that lets
	// it rejoin sends newer marks. Most often there are none.
	EffectDropMarks
	EffectOpened // the machine serves under Ver from now on: operations that wait may try again
	EffectClosed // the machine has stopped serving; Cause tells why
	// EffectPropose: propose What to meta. The machine repeats this until the
	// configuration changes.
	EffectPropose
)

var effectNames = [...]string{
	EffectSend: "send", EffectCommit: "commit", EffectDiscard: "discard", EffectMark: "mark", EffectRecordVersion: "witness",
	EffectSendRange: "send-range", EffectSendSyncPoint: "send-sync-point", EffectStoreSyncPoint: "store-sync-point",
	EffectFinishSyncPoint: "seal-sync-point", EffectDropMarks: "drop-marks",
	EffectOpened: "opened", EffectClosed: "closed", EffectPropose: "propose",
}

func (k EffectKind) String() string { return name(effectNames[:], uint8(k), "effect") }

// Proposal is a change that the machine proposes to meta. All are conditional on the
// link's Ver: if it has changed, they are void.
type Proposal uint8

const (
	ProposeRejoined Proposal = iota + 1 // Member has everything except the blocks that it knows to miss: it is in sync. Refused only for its Ver
	ProposeComplain                     // the head cannot replicate to Member; from Member itself: its brick fails
	ProposeReopen                       // a new ver with the same members: the lease lapsed (R5), and there is a new one
	ProposeFenced                       // this member has stopped, as EventFence requested
)

var proposalNames = [...]string{ProposeRejoined: "rejoined", ProposeComplain: "complain", ProposeReopen: "reopen", ProposeFenced: "fenced"}

func (p Proposal) String() string { return name(proposalNames[:], uint8(p), "proposal") }

// Cause is the reason why a machine closed.
type Cause uint8

const (
	CauseConfig Cause = iota + 1 // a new configuration
	CauseLapsed                  // the lease ended (R5)
	CauseFenced                  // EventFence
	CauseFailed                  // the brick failed a record
)

var causeNames = [...]string{CauseConfig: "config", CauseLapsed: "lapsed", CauseFenced: "fenced", CauseFailed: "failed"}

func (c Cause) String() string { return name(causeNames[:], uint8(c), "cause") }

// Effect is something that the shell must do. Effects are carried out in the order
// given.
type Effect struct {
	Kind    EffectKind
	What    Proposal          // Propose
	Cause   Cause             // Closed
	Solo    bool              // RecordVersion
	All     bool              // SendSyncPoint
	Blank   bool              // SendSyncPoint
	Member  placement.Member  // Send, SendRange, SendSyncPoint, DropMarks, Propose
	Members placement.Members // Mark, SendRange
	Bucket  placement.Bucket  // SendRange, SendSyncPoint, StoreSyncPoint, FinishSyncPoint
	Ver     uint64            // RecordVersion, SendRange, SendSyncPoint, DropMarks, Opened, Closed, Propose
	Session uint64            // SendSyncPoint
	Prev    placement.Stamp   // SendRange, SendSyncPoint
	Stamp   placement.Stamp   // SendRange, SendSyncPoint, FinishSyncPoint
	Common  placement.Stamp   // SendSyncPoint
	Till    placement.Stamp   // SendSyncPoint
	Rec     Record            // Commit, Discard, Mark, Send of a Replicate
	Msg     Msg               // Send
}

// Verdict is the answer to a question.
type Verdict uint8

const (
	Take      Verdict = iota + 1 // Admit, Accept: append it
	Serve                        // MayRead: read, then ask StillMayRead
	Duplicate                    // Accept: the record is here; give the message to Step, which acknowledges again
	GoToHead                     // not head, or a read that only the head can decide (R4)
	OutOfDate                    // this member is out of sync
	NotOpen                      // there is no configuration, or the machine is opening or closed: it may open soon
	NoLease                      // there is no lease, or too little is left of it
	Held                         // the bucket waits a moment for its sync point (R9), or too much is in flight
	OldVer                       // the message is of an older configuration: drop it (R1)
	NewerVer                     // the message is of a configuration not applied here yet: drop it; it is sent again if it matters
	Gap                          // not the next record, or not from a member that may send it: drop it
)

var verdictNames = [...]string{
	Take: "take", Serve: "serve", Duplicate: "duplicate", GoToHead: "go-to-head", OutOfDate: "out-of-date", NotOpen: "not-open",
	NoLease: "no-lease", Held: "held", OldVer: "old-ver", NewerVer: "newer-ver", Gap: "gap",
}

func (v Verdict) String() string { return name(verdictNames[:], uint8(v), "verdict") }

// name returns names[i], or the number if the value is unknown.
func name(names []string, i uint8, what string) string {
	if int(i) < len(names) && names[i] != "" {
		return names[i]
	}
	return fmt.Sprintf("%s %d", what, i)
}
