package disks

import (
	"fmt"
	"strconv"

	"petal/cluster/meta/change"
	"petal/placement"
)

// Limits of disks, in bytes.
const (
	MaxDiskSize    = 1<<64 - placement.ChunkSize
	MaxReservation = 512 << 10 // of Reservation.Value; a command must fit in a log segment
)

// DiskThing names a disk for change.Error.Thing.
func DiskThing(name string) string { return fmt.Sprintf("disk %q", name) }

// CheckDiskName returns an error of kind ErrInvalid unless a disk can have that name.
func CheckDiskName(name string) error {
	if !change.IsName(name) {
		return change.Refuse(change.ErrInvalid, DiskThing(name), "this is not a valid name for a disk", change.AdviceName)
	}
	return nil
}

// CheckSize checks the size and the block size of a disk, both in bytes.
func CheckSize(size uint64, blockSize int) error {
	thing := "size " + exactSize(size)
	switch {
	case blockSize != 512 && blockSize != 4096:
		return change.Refuse(change.ErrInvalid, fmt.Sprintf("block size %d", blockSize), "", "use 512 or 4096")
	case size == 0:
		return change.Refuse(change.ErrInvalid, thing, "a disk needs at least one block", `give a size like "10GiB"`)
	case size%uint64(blockSize) != 0:
		return change.Refuse(change.ErrInvalid, thing, fmt.Sprintf("it is not a multiple of the block size, %d bytes", blockSize),
			fmt.Sprintf("the next larger size is %d bytes", nextMultiple(size, uint64(blockSize))))
	case size > MaxDiskSize:
		return change.Refuse(change.ErrInvalid, thing, "it is larger than the maximum",
			fmt.Sprintf("the maximum is %d bytes (2^64 minus 64 KiB)", uint64(MaxDiskSize)))
	}
	return nil
}

// exactSize formats a size in the largest unit that needs no rounding, such as "2.5GiB". Error messages use
// it instead of phrase.Size, which rounds, because a size may be refused for being a single byte off.
func exactSize(bytes uint64) string {
	for i, unit := range []string{"EiB", "PiB", "TiB", "GiB", "MiB", "KiB"} {
		one := uint64(1) << (60 - 10*i)
		if bytes >= one && bytes%(one/4) == 0 {
			return strconv.FormatFloat(float64(bytes)/float64(one), 'f', -1, 64) + unit
		}
	}
	return fmt.Sprintf("%d bytes", bytes)
}

func nextMultiple(n, of uint64) uint64 {
	if n > MaxDiskSize {
		return MaxDiskSize
	}
	return (n + of - 1) / of * of
}
