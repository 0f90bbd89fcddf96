package snapshot

import (
	"encoding/binary"
	"slices"
	"time"

	"petal/cluster/meta/plans"
)

// This file decides whether a disk is overwritten unusually fast. It does no I/O and reads no clock.
// docs/internals/locks.md explains the rules and their constants.

// Windows holds the times over which overwritten data is measured. The short window detects fast encryption early,
// and the long one detects slow encryption.
var Windows = [...]time.Duration{time.Hour, 6 * time.Hour, plans.RewriteWindow}

// Share is a part of a snapshot's data, in thousandths.
type Share uint16

// Shares holds, for each of the Windows, how much of the data from the window's beginning has since been overwritten
// or discarded. A block counts once, however often it was written.
type Shares [len(Windows)]Share

const (
	margin        Share = 50  // an unusual share exceeds 1.5 times the usual one by this much
	learningFloor Share = 500 // while the history is short, only a greater share is unusual
	escalation    Share = 250 // the growth that raises another alarm for the same incident
	notableGrowth Share = 10  // a smaller growth within one hour is not recorded

	learningHours = 48 // one day fills the longest window, and a second day records its values
	incidentHours = 26 // an event stays in the longest window for this time
	nearbyHours   = 2  // a regular job may move by this much
	fadeDivisor   = 128
)

// History records how much of a disk is usually overwritten at each hour of the day. It has a fixed size, and it
// ages by examinations and not by dates, so neither downtime nor a jump of the clock erases it. The zero History is
// that of a new automatic lock. The fields are exported for encoding/binary, and their layout is a stored format.
type History struct {
	Hours      uint16 // hours in which the disk was examined, up to learningHours
	AlarmHour  int32  // of the latest alarm; all hours are counted from the Unix epoch
	AlarmShare Share  // the greatest share at that alarm; 0 if there was none
	Slots      [24]slot
}

// slot is the history of one hour of the day.
type slot struct {
	Hour   int32  // when this slot was last written
	Latest Shares // the peaks in that hour
	Usual  Shares // the peaks of earlier days, which fade by 1/fadeDivisor each day
}

// Unusual describes the reason for an alarm.
type Unusual struct {
	Window       int // index in Windows
	Share, Usual Share
	Learning     bool // the history is too short for Usual to mean anything
}

// DecodeHistory is the inverse of History.Encode. It returns the zero History for data of any other length.
func DecodeHistory(data []byte) (h History) {
	if n, err := binary.Decode(data, binary.LittleEndian, &h); err != nil || n != len(data) {
		return History{}
	}
	return h
}

// Encode returns the value for plans.AutoLock.History.
func (h History) Encode() []byte {
	data, _ := binary.Append(nil, binary.LittleEndian, h) // cannot fail for a type of fixed size
	return data
}

// Learning reports whether the history is still too short to show what is usual.
func (h History) Learning() bool { return h.Hours < learningHours }

// Latest returns the peaks that were recorded in the hour that contains t.
func (h History) Latest(t time.Time) Shares {
	if x := h.slot(hourOf(t)); x.Hour == hourOf(t) {
		return x.Latest
	}
	return Shares{}
}

// Forget returns a history in which nothing is usual. It is for use after a real attack, which would otherwise hide
// the next one. It does not restart the learning, so it can only make the detector more sensitive.
func (h History) Forget() History { return History{Hours: h.Hours} }

// Examine judges the shares that were measured at the time now, and returns the history that includes them. The
// second result is nil unless an alarm is due. Unusual shares enter the history too, so that a regular job raises an
// alarm only the first time that it runs.
func (h History) Examine(now time.Time, shares Shares) (History, *Unusual) {
	hour, greatest := hourOf(now), slices.Max(shares[:])
	found := h.unusual(hour, shares)
	if h.AlarmShare > 0 && distance(hour, h.AlarmHour) <= incidentHours && greatest < h.AlarmShare+escalation {
		found = nil
	}
	if found != nil {
		h.AlarmHour, h.AlarmShare = hour, greatest
	}
	x := h.slot(hour)
	newHour := x.Hour != hour
	for w, share := range shares {
		if newHour {
			x.Usual[w] = max(x.Usual[w]-(x.Usual[w]+fadeDivisor-1)/fadeDivisor, x.Latest[w])
		}
		if newHour || share >= x.Latest[w]+notableGrowth {
			x.Latest[w] = share
		}
	}
	if newHour {
		x.Hour, h.Hours = hour, min(h.Hours+1, learningHours)
	}
	return h, found
}

// unusual returns the shortest window whose share is unusual at that hour, or nil.
func (h *History) unusual(hour int32, shares Shares) *Unusual {
	for w, share := range shares {
		var usual Share
		for near := hour - nearbyHours; near <= hour+nearbyHours; near++ {
			x := h.slot(near)
			usual = max(usual, x.Usual[w])
			if distance(hour, x.Hour) > 12 { // otherwise an attack in progress would make itself usual
				usual = max(usual, x.Latest[w])
			}
		}
		if share > usual+usual/2+margin && (!h.Learning() || share > learningFloor) {
			return &Unusual{Window: w, Share: share, Usual: usual, Learning: h.Learning()}
		}
	}
	return nil
}

func (h *History) slot(hour int32) *slot { return &h.Slots[(hour%24+24)%24] }

func hourOf(t time.Time) int32 { return int32(t.Unix() / 3600) }

func distance(a, b int32) int32 { return max(a-b, b-a) }
