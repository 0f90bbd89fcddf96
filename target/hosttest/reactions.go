package hosttest

import (
	"slices"

	"petal/target/scsi"
)

// reaction is what a host does when a command completes with a status other than GOOD.
type reaction uint8

const (
	unjudged reaction = iota // the table has no rule for the answer
	fail                     // the application gets an error; an offloaded copy is done by reads and writes instead
	retry                    // the command is repeated, as often as the profile allows
	requeue                  // the command is repeated until it times out
	resize                   // like retry, and the host reads the capacity again
	noSpace                  // Windows takes the disk offline, Linux returns ENOSPC, ESXi pauses the virtual machine
	lost                     // the disk is considered permanently lost
	counted                  // partial success; the INFORMATION field of the sense data gives the number of blocks done
	upToLBA                  // failure; the INFORMATION field gives an LBA, and the blocks transferred before that LBA count as done
)

// answer is a status with its sense key and code.
type answer struct {
	status scsi.Status
	key    scsi.SenseKey
	code   scsi.Code
}

// rule holds the reactions of Windows, Linux and ESXi to a set of answers.
type rule struct {
	status               scsi.Status // zero stands for CHECK CONDITION
	key                  scsi.SenseKey
	codes                []scsi.Code
	windows, linux, esxi reaction
}

// rules covers every answer that petal can give.
//
// The Windows column follows the function ClassInterpretSenseInfo. It ignores multipath, because the
// multipath module (DsmInterpretError) only adds retries.
//
// The ESXi column follows VMware's documentation for the sense codes 05/25/00, 06/2A/06, 06/38/07, 07/27/07
// and 0E/1D/00, and for refused copies, which the host then does itself. The rest of that column is what
// SPC-4 suggests.
var rules = []rule{
	// Storport repeats the command. If BUSY does reach the disk driver, the driver resets the bus.
	{status: scsi.StatusBusy, windows: requeue, linux: requeue, esxi: requeue},
	{status: scsi.StatusReservationConflict, windows: fail, linux: fail, esxi: retry},
	{status: scsi.StatusTaskAborted, windows: retry, linux: retry, esxi: retry},

	{key: scsi.KeyMediumError, codes: []scsi.Code{scsi.CodeUnrecoveredRead}, windows: fail, linux: upToLBA, esxi: fail},

	// If UNMAP or WRITE SAME fails with an invalid opcode or an invalid field in the CDB, Linux never sends
	// that command again.
	{key: scsi.KeyIllegalRequest, windows: fail, linux: fail, esxi: fail, codes: []scsi.Code{
		scsi.CodeInvalidOpcode, scsi.CodeInvalidFieldInCDB, scsi.CodeInvalidFieldInParams, scsi.CodeInvalidFieldInIU,
		scsi.CodeParameterListLength, scsi.CodeInvalidMessage, scsi.CodeSavingNotSupported, scsi.CodeInvalidRelease,
		scsi.CodeInsufficientRegResource, scsi.CodeInsufficientResources, scsi.CodeOperationInProgress,
		scsi.CodeTooManyCSCDs, scsi.CodeUnsupportedCSCD, scsi.CodeTooManySegments, scsi.CodeUnsupportedSegment, scsi.CodeInlineDataTooLong,
		scsi.CodeTokenUnusable, scsi.CodeTokenType, scsi.CodeTokenUnknown, scsi.CodeTokenRevoked, scsi.CodeTokenExpired, scsi.CodeTokenLength}},
	// Windows retries a read or write if it lies within the capacity that Windows last read.
	{key: scsi.KeyIllegalRequest, codes: []scsi.Code{scsi.CodeLBAOutOfRange}, windows: retry, linux: fail, esxi: fail},
	{key: scsi.KeyIllegalRequest, codes: []scsi.Code{scsi.CodeLUNotSupported}, windows: lost, linux: fail, esxi: lost},

	{key: scsi.KeyUnitAttention, windows: retry, linux: requeue, esxi: requeue, codes: []scsi.Code{
		scsi.CodePowerOnOrReset, scsi.CodeBusReset, scsi.CodeBusDeviceReset, scsi.CodeNexusLoss, scsi.CodeCommandsCleared,
		scsi.CodeReservationsPreempted, scsi.CodeReservationsReleased, scsi.CodeRegistrationsPreempted,
		scsi.CodeModeParametersChanged, scsi.CodeALUAStateChanged, scsi.CodeReportedLUNsChanged, scsi.CodeSoftThreshold}},
	// Linux and ESXi leave it to the administrator to rescan.
	{key: scsi.KeyUnitAttention, codes: []scsi.Code{scsi.CodeCapacityChanged}, windows: resize, linux: requeue, esxi: requeue},

	{key: scsi.KeyDataProtect, codes: []scsi.Code{scsi.CodeWriteProtected}, windows: fail, linux: fail, esxi: fail},
	{key: scsi.KeyDataProtect, codes: []scsi.Code{scsi.CodeSpaceAllocFailed}, windows: noSpace, linux: noSpace, esxi: noSpace},

	{key: scsi.KeyCopyAborted, codes: []scsi.Code{scsi.CodeCopyUnderrun}, windows: counted, linux: fail, esxi: fail},
	{key: scsi.KeyCopyAborted, windows: retry, linux: fail, esxi: fail, codes: []scsi.Code{
		scsi.CodeNone, scsi.CodeThirdPartyFailure, scsi.CodeCopyTargetNotReachable, scsi.CodeUnreachableCopyTarget, scsi.CodeInexactSegment}},

	{key: scsi.KeyAbortedCommand, codes: []scsi.Code{scsi.CodeWrongDataAmount, scsi.CodeProtocolCRC}, windows: retry, linux: retry, esxi: retry},

	{key: scsi.KeyMiscompare, codes: []scsi.Code{scsi.CodeMiscompare}, windows: retry, linux: fail, esxi: fail},
}

func (r rule) matches(a answer) bool {
	if a.status != scsi.StatusCheckCondition {
		return r.status == a.status
	}
	return r.key == a.key && slices.Contains(r.codes, a.code)
}

// reactionTo returns what a host of the profile does after an answer.
func (p *Profile) reactionTo(a answer) reaction {
	for _, r := range rules {
		if r.matches(a) {
			return p.column(r)
		}
	}
	return unjudged
}
