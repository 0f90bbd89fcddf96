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
	Keep time.Duration          // 0 means that the trash is off
	Next Pending[time.Duration] // a shorter time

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
func (s *Catalog) TrashChangeDue(now time.Time) bool { return s.trash.Next.IsDue(s, now) }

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
	x.set = true
	switch {
	case keep == x.Keep && !x.Next.Waits():
	case keep >= x.Keep:
		x.Keep, x.Next = keep, Pending[time.Duration]{}
		n.Log("trash.set", change.About{}, "the trash %s", keepText(keep))
	case x.Next.Request(n, keep, keep == x.Next.To):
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
	x.Keep = x.Next.Take()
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
	return &metapb.Trash{KeepS: uint64(x.Keep / time.Second), NextS: uint64(x.Next.To / time.Second), NextFrom: x.Next.Due.Encode(),
		Last: uint64(x.last), GaveWay: x.gaveWay}
}

// trashOf decodes everything but the entries, which are stored with their disks.
func trashOf(p *metapb.Trash) trash {
	next := Pending[time.Duration]{To: time.Duration(p.GetNextS()) * time.Second, Due: DecodeDeadline(p.GetNextFrom())}
	return trash{last: TrashNumber(p.GetLast()), gaveWay: p.GetGaveWay(), TrashSettings: TrashSettings{set: p != nil,
		Keep: time.Duration(p.GetKeepS()) * time.Second, Next: next}}
}
