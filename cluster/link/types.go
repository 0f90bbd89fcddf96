package link

import (
	"fmt"
	"time"

	"petal/placement"
)

// Record describes one write to a bucket, without its data.
type Record struct {
	Bucket   placement.Bucket
	Stamp    placement.Stamp
	Excluded placement.Members // members that lack the write, as stored in its journal record (R8)
	Ref      uint64            // the shell's identifier for the record; opaque to the Machine
}

// Entry is an element of Msg.List.
type Entry struct {
	Bucket placement.Bucket
	Stamp  placement.Stamp
}

// ListMax is the maximum number of entries in a message.
const ListMax = 512

// MsgKind is the kind of a message.
type MsgKind uint8

// All messages between two members travel on one ordered connection. Messages are lost only when that
// connection goes down.
const (
	MsgReplicate MsgKind = iota + 1 // from the head: a record; the shell adds the data
	MsgAck                          // Bucket is durable at the sender up to Stamp
	MsgCommitted                    // from the head: the stamps in List are committed
	MsgAsk                          // from the head: a request for a Summary or Rejoin
	MsgSummary                      // from a member in sync: List is the last durable stamp of each bucket
	MsgWant                         // from the head: a request for Bucket's records after Prev up to Stamp
	MsgRecover                      // a record of an earlier link version, with its original stamp; Prev is its predecessor
	MsgSyncPoint                    // the blocks of Bucket that the receiver lacks, up to Stamp; the shell adds the marks
	MsgOpened                       // from the head: every record is durable on every member; commit and serve
	MsgRejoin                       // from a member out of sync: a request to rejoin; List as in Summary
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
	Ver         uint64            // all kinds: version of the link (R1)
	Bucket      placement.Bucket  // Replicate, Ack, Want, Recover, SyncPoint
	Stamp       placement.Stamp   // Replicate, Ack, Want, Recover, SyncPoint
	Prev        placement.Stamp   // Want, Recover; SyncPoint: last common record
	Committed   placement.Stamp   // Replicate: last committed stamp of the bucket
	Excluded    placement.Members // Replicate, Recover
	Session     uint64            // Rejoin, SyncPoint, Opened: number of the attempt to rejoin; 0 during opening (R10)
	First, Last bool              // Summary, Rejoin, SyncPoint: set on the first and last part
	List        []Entry           // Committed, Summary, Rejoin: at most ListMax entries; in an Effect, valid until the next Step
}

// EventKind is the kind of an event.
type EventKind uint8

const (
	// EventConfig reports that the raft log is applied up to Index and that the link's configuration is
	// Config. The shell passes it whenever the log advances, so that waiting lease grants take effect (R5).
	// The shell must not pass it before the node has applied the Start command of the running process.
	EventConfig EventKind = iota + 1
	// EventLease reports that the node was granted a lease until Until, which takes effect once Index is
	// applied. If Until is zero, the node has given up its lease.
	EventLease
	// EventFence reports that configuration Ver is being replaced by one that may exclude this member. The
	// member stops serving and confirms that it has stopped.
	EventFence
	EventUp   // the ordered connection to Member is up, with nothing sent on it
	EventDown // the connection to Member is down, and messages in flight are lost
	// EventAppended reports that the brick has accepted Rec, after Admit or Accept returned Take under the
	// same lock. On a member other than the head, Committed is copied from the message.
	EventAppended
	// EventDurable reports that Rec is durable in the brick or, if Failed is set, that it never will be.
	EventDurable
	// EventMessage reports that Msg arrived from Member. If the message carries a record and Accept has
	// returned Take, the shell passes EventAppended instead.
	EventMessage
	EventMarked          // EffectMark of Rec is durable
	EventDiscarded       // EffectDiscard of Rec is durable
	EventVersionRecorded // EffectRecordVersion of Ver is durable
	EventSyncPointSent   // EffectSendSyncPoint has handed its last part to the connection to Member
	EventSyncPointStored // EffectFinishSyncPoint of Bucket is durable
	EventDropped         // an EffectDropMarks is durable
	EventRepaired        // the brick works again after it ran out of space or was too slow to rejoin
	EventTick            // time has passed; see Machine.TickIn
)

var eventNames = [...]string{
	EventConfig: "config", EventLease: "lease", EventFence: "fence", EventUp: "up", EventDown: "down",
	EventAppended: "appended", EventDurable: "durable", EventMessage: "message", EventMarked: "marked",
	EventDiscarded: "discarded", EventVersionRecorded: "version-recorded", EventSyncPointSent: "sync-point-sent",
	EventSyncPointStored: "sync-point-stored", EventDropped: "dropped", EventRepaired: "repaired", EventTick: "tick",
}

func (k EventKind) String() string { return name(eventNames[:], uint8(k), "event") }

// Event is the input of Step. Fields that a kind does not use are ignored.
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
	Msg       *Msg             // Message; not retained
}

// EffectKind is the kind of an effect.
type EffectKind uint8

const (
	// EffectSend asks the shell to send Msg to Member, adding the data of Rec to a Replicate. The message may
	// be dropped silently if the connection is down.
	EffectSend EffectKind = iota + 1
	// EffectCommit reports that Rec is committed (R2). The shell makes it visible, answers the waiting
	// operation and remembers the result (R12).
	EffectCommit
	// EffectDiscard reports that this member was excluded while Rec was in doubt, and that the members in
	// sync do not have Rec (R9). The shell durably discards the record and then passes EventDiscarded. It
	// redirects the waiting operation to the new head.
	EffectDiscard
	// EffectMark reports that Members also lack Rec, although its journal record does not list them. The
	// shell stores marks for them and passes EventMarked when the marks are durable (R7, R8).
	EffectMark
	// EffectRecordVersion asks the shell to store Ver in the brick, along with whether this member is alone
	// in sync (R14), and then to pass EventVersionRecorded.
	EffectRecordVersion
	// EffectSendRange asks the shell to send Member the records of Bucket after Prev up to Stamp, in order,
	// each as a MsgRecover. The shell adds Members to the Excluded field of each message. For records that
	// have left the journal, the shell takes the data from the chunks and the stamps from the index (R11).
	//
	// If the index has dropped those records, the shell sends a SyncPoint instead, with Session 0, Stamp and
	// Prev. That message lists every block of the bucket that this member has (not its missing blocks), and
	// includes the marks and history that accompany every SyncPoint.
	EffectSendRange
	// EffectSendSyncPoint asks the shell to send Member a SyncPoint whose Prev is Common, and then to pass
	// EventSyncPointSent. Meanwhile the bucket has no records in flight and admits none.
	//
	// The shell must first store durably that this member's records of Bucket up to Stamp are committed.
	// Otherwise, after a crash, this member could mistake these records for a tail and discard them, although
	// it may have the only copy of their blocks.
	//
	// The SyncPoint lists the blocks of Bucket that are marked for Member. It also lists the blocks of the
	// records after Prev up to Till, which Member once had but has lost. The shell finds these records in the
	// index (R11), and may skip those that list Member as excluded. If the index lacks some of the records, or
	// if All is set, the SyncPoint instead lists every block of the bucket that this member has (not its
	// missing blocks).
	//
	// If Blank is set, Member's data is invalid. The SyncPoint lists every block of the bucket that this
	// member has or is missing, regardless of marks and index.
	//
	// If All is set, the Machine does not know the last common record. The shell looks it up in the bucket's
	// history: it is the highest committed stamp not after Prev. If the history does not reach back that far,
	// the shell uses the zero Stamp, which makes Member discard its whole tail. That is unsafe if this member
	// is missing blocks of the bucket, because the tail might hold the last copy of those blocks. In that
	// case the shell sends no SyncPoint.
	//
	// Every SyncPoint also carries the bucket's history and its marks for all other members out of sync, because Member
	// may become the next head. It would then need the history and the marks to let those members rejoin.
	EffectSendSyncPoint
	// EffectStoreSyncPoint asks the shell to store the current message, which is a part of a SyncPoint. The
	// shell stores its blocks as missing, after the commits of this Step and before any later append. It also
	// stores the accompanying marks and history.
	EffectStoreSyncPoint
	// EffectFinishSyncPoint asks the shell to wait until the whole SyncPoint of Bucket is durable, to store
	// Stamp durably as the bucket's last committed stamp, and then to pass EventSyncPointStored.
	EffectFinishSyncPoint
	// EffectDropMarks asks the shell to delete all marks for Member that were made before Ver, and then to
	// pass EventDropped. Usually there are none. See Machine.dropVoidMarks for the reasons.
	EffectDropMarks
	EffectOpened // this member has started serving under Ver; waiting operations may retry
	EffectClosed // this member has stopped serving because of Cause
	// EffectPropose asks the shell to propose What to package meta. The Machine repeats the proposal until
	// the configuration changes.
	EffectPropose
)

var effectNames = [...]string{
	EffectSend: "send", EffectCommit: "commit", EffectDiscard: "discard", EffectMark: "mark", EffectRecordVersion: "record-version",
	EffectSendRange: "send-range", EffectSendSyncPoint: "send-sync-point", EffectStoreSyncPoint: "store-sync-point",
	EffectFinishSyncPoint: "finish-sync-point", EffectDropMarks: "drop-marks",
	EffectOpened: "opened", EffectClosed: "closed", EffectPropose: "propose",
}

func (k EffectKind) String() string { return name(effectNames[:], uint8(k), "effect") }

// Proposal is a change of the configuration that the Machine requests from package meta. A proposal is
// ignored if the link's version has changed in the meantime.
type Proposal uint8

const (
	// ProposeRejoined reports that Member is in sync: it has all blocks except those that it knows to be missing. The
	// proposal is refused only if Ver is outdated.
	ProposeRejoined Proposal = iota + 1
	ProposeComplain          // the head cannot replicate to Member or, if Member is the proposer, its brick has failed
	// ProposeReopen requests a new version of the link with the same members, because this member has obtained a new
	// lease after its previous lease expired (R5).
	ProposeReopen
	ProposeFenced // this member has stopped, as EventFence requested
)

var proposalNames = [...]string{ProposeRejoined: "rejoined", ProposeComplain: "complain", ProposeReopen: "reopen", ProposeFenced: "fenced"}

func (p Proposal) String() string { return name(proposalNames[:], uint8(p), "proposal") }

// Cause is the reason why a member stopped serving.
type Cause uint8

const (
	CauseConfig Cause = iota + 1 // a new configuration
	CauseLapsed                  // the lease ended (R5)
	CauseFenced                  // EventFence
	CauseFailed                  // the brick failed to store a record
)

var causeNames = [...]string{CauseConfig: "config", CauseLapsed: "lapsed", CauseFenced: "fenced", CauseFailed: "failed"}

func (c Cause) String() string { return name(causeNames[:], uint8(c), "cause") }

// Effect is an action that the shell must perform. The comment on each field lists the kinds that use it.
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

// Verdict is the result of Admit, Accept and MayRead.
type Verdict uint8

const (
	Take      Verdict = iota + 1 // Admit, Accept: append the record
	Serve                        // MayRead: read, then call StillMayRead
	Duplicate                    // Accept: the record is already here; pass the message to Step
	GoToHead                     // only the head can admit this write or serve this read (R4)
	OutOfDate                    // this member is out of sync
	NotOpen                      // this member has no configuration, or is opening or closed; it may open soon
	NoLease                      // there is no lease, or it expires too soon
	Held                         // the bucket is waiting for its sync point (R9), or too many records are in flight
	OldVer                       // the message belongs to an older configuration; drop it (R1)
	NewerVer                     // the message belongs to a configuration not yet applied here; drop it, it is resent if needed
	Gap                          // the record is out of order, or its sender is not allowed to send it; drop it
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
