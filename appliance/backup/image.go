package backup

import (
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"petal/appliance/stream"
)

// RestoreImage writes the disk that a chain ends with to an empty regular file, as a sparse raw image. It does not
// synchronize the file. The result describes the data that was already lost when the backup was made. The image has
// zeros in place of unreadable blocks.
func (s *Store) RestoreImage(ctx context.Context, chain []Backup, o ReadOptions, f *os.File) (Loss, error) {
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
	o.Losses = new(Losses)
	for _, b := range chain {
		if err := f.Truncate(int64(b.Size)); err != nil {
			return Loss{}, err
		}
		if err := s.readExtents(ctx, b, o, write); err != nil {
			return Loss{}, err
		}
	}
	return o.Losses.Of(chain[len(chain)-1]), nil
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
