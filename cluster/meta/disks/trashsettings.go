package disks

import (
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/command"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
)

// TrashSettings determines how long the trash keeps new entries. An entry keeps the time that it got when it was created.
type TrashSettings struct {
	Keep time.Duration // 0 means that the trash is off

	// Next is a shorter time that replaces Keep when the deadline NextFrom has passed. NextFrom is zero if no change is pending.
	Next     time.Duration
	NextFrom Deadline

	set bool // the settings have been changed at least once
}

// The limits of TrashSettings.Keep while the trash is on.
const (
	MinTrashKeep = time.Second
	MaxTrashKeep = 366 * 24 * time.Hour
)

// The events of the trash that notify administrators.
const (
	TrashGaveWayEvent   change.EventCode = "trash.gave-way"
	TrashShortenedEvent change.EventCode = "trash.shortened"
)

// TrashSettings returns the settings of the trash.
func (s *Catalog) TrashSettings() TrashSettings { return s.trash.TrashSettings }

// TrashChangeDue reports whether a pending change of the settings is ready to take effect.
func (s *Catalog) TrashChangeDue(now time.Time) bool {
	x := s.trash.TrashSettings
	return !x.NextFrom.IsZero() && s.Passed(x.NextFrom, now)
}

// InitialTrash returns the command that gives the trash its first setting. It returns nil if the trash has ever been set, or
// if some node is too old for the command.
func (s *Catalog) InitialTrash(keep time.Duration) *metapb.Command {
	if s.trash.set || !s.Supports(change.DefaultTrash) {
		return nil
	}
	return command.Wrap(&metapb.SetTrash{KeepS: uint64(keep / time.Second), Initial: true})
}

// initTrash applies the first setting, unless another node or an administrator has been faster.
func (n Edit) initTrash(keep time.Duration) {
	if n.trash.set {
		return
	}
	n.trash.TrashSettings = TrashSettings{Keep: keep, set: true}
	// The locks of a policy put disks into a trash that has never been set. Such a trash is not encoded, so the nodes may
	// disagree about its last number.
	n.trash.last = 0
	for number := range n.trash.entries.All() {
		n.trash.last = number
	}
	if keep > 0 && n.disks.Len() > 0 {
		n.Log("trash.set", change.About{}, "the trash is now on by default, and %s", keepText(keep))
	}
}

// setTrash changes the time for new entries. A longer time takes effect immediately. A shorter one takes effect after
// WeakeningDelay, so that administrators are notified before deletions become final.
func (n Edit) setTrash(c *metapb.SetTrash) error {
	if c.KeepS > uint64(MaxTrashKeep/time.Second) {
		return change.Refuse(change.ErrInvalid, "trash", "the time to keep its entries is too long", "use at most 366 days")
	}
	x, keep := &n.trash.TrashSettings, time.Duration(c.KeepS)*time.Second
	if c.Initial {
		n.initTrash(keep)
		return nil
	}
	pending := !x.NextFrom.IsZero()
	switch x.set = true; {
	case keep == x.Keep && !pending, pending && keep == x.Next:
	case keep >= x.Keep:
		x.Keep, x.Next, x.NextFrom = keep, 0, Deadline{}
		n.Log("trash.set", change.About{}, "the trash %s", keepText(keep))
	default:
		x.Next, x.NextFrom = keep, n.NewDeadline(WeakeningDelay)
		n.Log(TrashShortenedEvent, change.About{}, "the trash was changed: in %s, it %s; to cancel this, run `petal disk trash set --keep %s`",
			phrase.Duration(WeakeningDelay), keepText(keep), phrase.Duration(x.Keep))
	}
	return nil
}

// shortenTrash makes the pending change take effect.
func (n Edit) shortenTrash(_ *metapb.ShortenTrash) error {
	x := &n.trash.TrashSettings
	if !n.TrashChangeDue(n.Now()) {
		return change.Refuse(change.ErrStale, "trash", "no change of its settings is due", "")
	}
	x.Keep, x.Next, x.NextFrom = x.Next, 0, Deadline{}
	n.Log("trash.set", change.About{}, "the trash %s", keepText(x.Keep))
	return nil
}

func keepText(keep time.Duration) string {
	if keep == 0 {
		return "is off, and deleted disks cannot be restored"
	}
	return "keeps deleted disks for " + phrase.Duration(keep)
}

func (s *Catalog) encodeTrash() *metapb.Trash {
	x := s.trash
	if !x.set {
		return nil
	}
	return &metapb.Trash{KeepS: uint64(x.Keep / time.Second), NextS: uint64(x.Next / time.Second), NextFrom: x.NextFrom.Encode(),
		Last: uint64(x.last), GaveWay: x.gaveWay}
}

// trashOf decodes everything but the entries, which are stored with their disks.
func trashOf(p *metapb.Trash) trash {
	return trash{last: TrashNumber(p.GetLast()), gaveWay: p.GetGaveWay(), TrashSettings: TrashSettings{set: p != nil,
		Keep: time.Duration(p.GetKeepS()) * time.Second, Next: time.Duration(p.GetNextS()) * time.Second, NextFrom: DecodeDeadline(p.GetNextFrom())}}
}
