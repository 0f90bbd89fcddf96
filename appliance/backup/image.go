package backup

import (
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"petal/appliance/stream"
)

// RestoreImage writes the disk that a chain ends with to an empty regular file, as a sparse raw image. It does not
// synchronize the file. The result is the number of bytes that were already lost when the backup was made; the image
// has zeros in their place.
func (s *Store) RestoreImage(ctx context.Context, chain []Backup, o ReadOptions, f *os.File) (lost uint64, err error) {
	o.From = 0
	write := func(list []stream.Extent) (err error) {
		for i := 0; err == nil && i < len(list); i++ {
			if x := list[i]; x.Data != nil {
				_, err = f.WriteAt(x.Data, int64(x.Offset))
			} else {
				err = zero(ctx, f, int64(x.Offset), int64(x.Length))
			}
		}
		return err
	}
	var losses losses
	for _, b := range chain {
		if err := f.Truncate(int64(b.Size)); err != nil {
			return 0, err
		}
		if err := s.readExtents(ctx, b, o, write, losses.apply); err != nil {
			return 0, err
		}
		losses.finish(b.Size)
	}
	for _, r := range losses.before {
		lost += r.to - r.from
	}
	return lost + losses.untracked, nil
}

// zero makes a range of a file read as zeros, and frees its space if the file system can.
func zero(ctx context.Context, f *os.File, offset, length int64) error {
	err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, length)
	if !errors.Is(err, unix.EOPNOTSUPP) {
		return os.NewSyscallError("fallocate", err)
	}
	zeros := make([]byte, min(length, stream.MaxData))
	for end := offset + length; offset < end && ctx.Err() == nil; offset += int64(len(zeros)) {
		if _, err := f.WriteAt(zeros[:min(end-offset, int64(len(zeros)))], offset); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// losses tracks the lost ranges of a disk through a chain, in which a later backup may overwrite them. It merges the
// sorted ranges from before a backup with the backup's extents.
type losses struct {
	before, after []span
	untracked     uint64 // bytes in ranges beyond maxSpans, which count as lost even if they are overwritten
}

type span struct{ from, to uint64 }

const maxSpans = 1 << 20

// apply records the next extent of a backup.
func (l *losses) apply(x stream.Extent) {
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
func (l *losses) keepBelow(offset uint64) {
	for len(l.before) > 0 && l.before[0].from < offset {
		r := &l.before[0]
		l.add(span{r.from, min(r.to, offset)})
		if r.from = offset; r.to <= offset {
			l.before = l.before[1:]
		}
	}
}

func (l *losses) add(r span) {
	if len(l.after) == maxSpans {
		l.untracked += r.to - r.from
		return
	}
	l.after = append(l.after, r)
}

// finish completes a backup of a disk of the given size.
func (l *losses) finish(size uint64) {
	l.keepBelow(size)
	l.before, l.after = l.after, nil
}
