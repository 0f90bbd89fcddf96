package backup

import (
	"context"
	"slices"
	"strings"
	"time"

	"petal/appliance/stream"
	"petal/cluster/phrase"
)

// Loss describes the data that a disk had already lost when it was backed up. The zero value means none.
type Loss struct {
	// Bytes is the size of the unreadable blocks. In the manifest of an increment it is an upper limit, because the
	// writer cannot read the earlier backups to find out which of their blocks have been overwritten.
	Bytes uint64 `json:"bytes,omitempty"`
	// Since is as in stream.Loss: from this time on, unknown ranges hold zeros or older data.
	Since time.Time `json:"since,omitzero"`
	// LastWrites is as in stream.Loss: at most the last writes are missing.
	LastWrites bool `json:"last_writes,omitempty"`
}

// Any reports whether data is lost.
func (l Loss) Any() bool { return l.Bytes > 0 || !l.Since.IsZero() }

// String describes the loss in a sentence without a full stop. It is empty if no data is lost.
func (l Loss) String() string {
	var parts []string
	if l.LastWrites {
		parts = append(parts, "the backup may lack the last writes before a loss that was accepted at "+l.Since.Local().Format(time.DateTime))
	} else if !l.Since.IsZero() {
		parts = append(parts, "the disk lost writes at "+l.Since.Local().Format(time.DateTime)+", and the backup has zeros or older data in their place")
	}
	if l.Bytes > 0 {
		parts = append(parts, phrase.Size(l.Bytes)+" of the disk was already lost when the backup was made")
	}
	return strings.Join(parts, "; ")
}

// HasLoss reports whether the manifest records lost data.
func (b Backup) HasLoss() bool { return b.loss().Any() }

func (b Backup) loss() Loss {
	if b.Loss == nil {
		return Loss{}
	}
	return *b.Loss
}

// canBase reports whether an increment on b would record the right loss. Only a full backup can show that unreadable
// blocks are gone, and only a full backup can count those of a chain that has no records.
func (b Backup) canBase(src Source) bool {
	if b.Loss == nil {
		return !src.Unreadable
	}
	return b.Loss.Bytes == 0 || src.Unreadable
}

// WholeCuts returns the cuts of the last backups of a disk from before its loss, or nil if it has no recent loss.
// The caller passes them to Prune and ExtendLocks for the disks that were backed up together with this one.
func (w *Writer) WholeCuts(ctx context.Context, diskID string) (cuts []string, _ error) {
	c, err := w.list(ctx, diskID)
	if err != nil {
		return nil, err
	}
	whole, lossy, err := w.beforeLoss(ctx, c)
	if err == nil && lossy != nil && slices.ContainsFunc(c.Undescribed, func(x Backup) bool {
		return x.Sequence < lossy[0].Sequence && (whole == nil || x.Sequence > whole[0].Sequence)
	}) {
		return nil, c.CheckDescribed(diskID) // one of those may be the last whole backup
	}
	for _, b := range whole {
		cuts = append(cuts, b.Cut)
	}
	return cuts, err
}

// beforeLoss returns the result of lastWhole for the time of a disk's latest loss, and the backups that record the end of
// that loss. Both are nil once the disk has been whole again for Policy.Keep and at least a day. Until then the administrator
// may still need the data that was given up to make the disk whole.
func (w *Writer) beforeLoss(ctx context.Context, c *Catalog) (whole, lossy []Backup, err error) {
	end := len(c.Backups)
	for end > 0 && !c.Backups[end-1].HasLoss() && (end == len(c.Backups) || !c.Backups[end].AfterLoss) {
		end--
	}
	if end == 0 || end < len(c.Backups) && w.ages(c.Backups)[end] >= max(w.Policy.Keep, day) {
		return nil, nil, nil
	}
	whole, err = w.Store.lastWhole(ctx, c, end)
	return whole, c.Backups[end-1 : min(end+1, len(c.Backups))], err
}

// lastWhole returns the backups whose chains must stay because they may hold the last copy of lost data. The catalog must
// hold only one disk. The list runs from the newest backup without a recorded loss back to the first that is known
// to be whole, has all its files and no finding, and has one backup of each chain. The files of the very newest are not checked.
// The backups from position end on are ignored.
func (s *Store) lastWhole(ctx context.Context, c *Catalog, end int) (list []Backup, _ error) {
	for i, b := range slices.Backward(c.Backups[:end]) {
		if b.HasLoss() || b.Broken || len(list) > 0 && list[len(list)-1].Chain == b.Chain {
			continue
		}
		if list = append(list, b); b.Loss == nil || hasFinding(c.findings, b.Chain, b.Sequence) {
			continue
		}
		if i == len(c.Backups)-1 {
			break
		}
		if err := s.checkChain(ctx, c, b); !isDamage(err) && !IsArchived(err) {
			return list, err
		}
	}
	return list, nil
}

// Losses follows the unreadable ranges of a disk while the backups of a chain are read in order, because a later backup
// may overwrite them. The zero value stands before the full backup. A copy can continue independently of the original.
type Losses struct {
	before, after []span // sorted; the extents of a backup are merged with before into after
	untracked     uint64 // bytes in ranges beyond maxSpans, which count as lost even if they are overwritten
}

const maxSpans = 1 << 20

// Of returns the exact loss of b, which must be the backup that was read last.
func (l *Losses) Of(b Backup) Loss {
	out := b.loss()
	out.Bytes = l.untracked
	for _, r := range l.before {
		out.Bytes += r.to - r.from
	}
	return out
}

// begin prepares for the next backup. It leaves the memory of copies unchanged.
func (l *Losses) begin() { l.before, l.after = slices.Clone(l.before), nil }

// apply records the next extent of a backup.
func (l *Losses) apply(x stream.Extent) {
	l.keepBelow(x.Offset)
	end := x.Offset + x.Length
	for len(l.before) > 0 && l.before[0].to <= end {
		l.before = l.before[1:]
	}
	if len(l.before) > 0 {
		l.before[0].from = max(l.before[0].from, end)
	}
	if x.Lost {
		l.add(span{x.Offset, end})
	}
}

// keepBelow carries over the earlier losses below an offset.
func (l *Losses) keepBelow(offset uint64) {
	for len(l.before) > 0 && l.before[0].from < offset {
		r := &l.before[0]
		l.add(span{r.from, min(r.to, offset)})
		if r.from = offset; r.to <= offset {
			l.before = l.before[1:]
		}
	}
}

func (l *Losses) add(r span) {
	if len(l.after) == maxSpans {
		l.untracked += r.to - r.from
		return
	}
	l.after = append(l.after, r)
}

// finish completes a backup of a disk of the given size.
func (l *Losses) finish(size uint64) {
	l.keepBelow(size)
	l.before, l.after = l.after, nil
}
