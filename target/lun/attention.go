package lun

import (
	"math/bits"
	"sync/atomic"

	"petal/target/scsi"
)

// attention is a kind of unit attention condition. The kinds are listed in the order in which they are
// reported. SAM-5 5.14 puts resets first, starting with the most severe.
type attention uint8

const (
	attentionPowerOn attention = iota
	attentionHardReset
	attentionLUReset
	attentionNexusLoss
	attentionCommandsCleared
	attentionReservationsPreempted
	attentionReservationsReleased
	attentionRegistrationsPreempted
	attentionModeChanged
	attentionALUAChanged
	attentionCapacityChanged
	attentionLUNsChanged
	attentionSoftThreshold
	attentionCount
)

var attentionCodes = [attentionCount]scsi.Code{
	attentionPowerOn:                scsi.CodePowerOnOrReset,
	attentionHardReset:              scsi.CodeBusReset,
	attentionLUReset:                scsi.CodeBusDeviceReset,
	attentionNexusLoss:              scsi.CodeNexusLoss,
	attentionCommandsCleared:        scsi.CodeCommandsCleared,
	attentionReservationsPreempted:  scsi.CodeReservationsPreempted,
	attentionReservationsReleased:   scsi.CodeReservationsReleased,
	attentionRegistrationsPreempted: scsi.CodeRegistrationsPreempted,
	attentionModeChanged:            scsi.CodeModeParametersChanged,
	attentionALUAChanged:            scsi.CodeALUAStateChanged,
	attentionCapacityChanged:        scsi.CodeCapacityChanged,
	attentionLUNsChanged:            scsi.CodeReportedLUNsChanged,
	attentionSoftThreshold:          scsi.CodeSoftThreshold,
}

// resets is the set of reset attentions. Reporting one clears the other resets and a pending nexus loss,
// because an initiator that learns of a reset assumes that everything has changed.
const resets = 1<<attentionPowerOn | 1<<attentionHardReset | 1<<attentionLUReset

// notices is the set of unit attentions that are only informative. None of them tells the initiator that its
// commands were aborted, so reporting them may be delayed.
const notices = 1<<attentionModeChanged | 1<<attentionALUAChanged | 1<<attentionCapacityChanged | 1<<attentionLUNsChanged |
	1<<attentionSoftThreshold

// attentions holds the pending unit attention conditions of one I_T_L nexus. It is safe for
// concurrent use; the zero value is empty.
type attentions struct {
	bits atomic.Uint32
	more atomic.Bool // the previous command reported a unit attention, and others remained pending
}

// establish adds a condition. A condition that is already pending is not repeated (SAM-5 5.14.1
// allows that).
func (a *attentions) establish(k attention) { a.bits.Or(1 << k) }

func (a *attentions) clear(k attention) { a.bits.And(^uint32(1 << k)) }

func (a *attentions) has(k attention) bool { return a.bits.Load()&(1<<k) != 0 }

func (a *attentions) pending() bool { return a.bits.Load() != 0 }

// mayDefer reports whether a command may run although unit attentions are pending. That is allowed if the previous
// command reported a unit attention, and all the remaining ones are only informative (see notices).
//
// The purpose is to avoid an unbroken series of unit attentions. Windows retries READ CAPACITY and MODE SENSE
// only once and a write only four times, and then returns an error to the application.
func (a *attentions) mayDefer() bool { return a.more.Swap(false) && a.bits.Load()&^notices == 0 }

// take removes the condition of highest precedence and returns its sense data.
func (a *attentions) take() (s scsi.Sense, ok bool) {
	for {
		old := a.bits.Load()
		if old == 0 {
			return s, false
		}
		k := attention(bits.TrailingZeros32(old))
		rest := old &^ (1 << k)
		if resets&(1<<k) != 0 {
			rest &^= resets | 1<<attentionNexusLoss
		}
		if a.bits.CompareAndSwap(old, rest) {
			a.more.Store(rest != 0)
			return scsi.Sense{Key: scsi.KeyUnitAttention, Code: attentionCodes[k]}, true
		}
	}
}
