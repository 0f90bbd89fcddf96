// Package lun is the SCSI device server: it takes a command and returns status, sense data and data. It
// decides what an initiator may do to a disk and how the disk appears to the initiator. It does not know
// about iSCSI PDUs or task ordering (package session), or how a disk stores its data (an implementation of
// Disk).
//
//	Device            the SCSI target device behind one iSCSI target
//	 ├─ LUN -> Unit   a logical unit: a Disk with identity, modes, reservations
//	 └─ Nexus         an I_T nexus: one session. Begin, Run, Abort, Finish, Manage
//	     └─ path      an I_T_L nexus: unit attentions, access under reservations
//
// A command goes through three calls:
//
//	Begin   looks up the command in scsi.Commands and finds the unit; reports a unit
//	        attention or reservation conflict; checks the CDB; lends buffers for data-out
//	Run     executes the handler for the command's Kind, which calls Done on any goroutine
//	Finish  returns the buffers
//
// Each change of data needs recent proof that the initiator still waits for it; see claim.go.
//
// Copy commands use several units and may continue in the background; see copier.go.
//
// The pending unit attentions of an I_T_L nexus are a bit set and are reported in order of precedence (SAM-5
// 5.14), so they need no queue and no limit.
//
// Reservations and mode parameters form a pure state machine (reserve.go) whose encoded state is kept in a
// Reservations store. Each node derives its unit attentions and aborts from the changes of that state. A
// node's copy of the state may be outdated. It is still safe to allow a command based on that copy, because a
// change that revokes access completes only when no node can execute such a command any more. Before a node
// reports a conflict, however, it confirms that its copy is current.
package lun
