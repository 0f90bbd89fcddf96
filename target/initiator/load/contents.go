package load

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"petal/target/initiator"
	"petal/target/scsi"
)

// A run without Verify puts loadMark into each sector that it writes, so that later runs recognize the data.
const (
	loadMark   = "PETALOAD"
	loadMarkAt = 8
)

// markSectors puts loadMark into each sector of data.
func markSectors(data []byte) {
	for sector := range slices.Chunk(data, SectorBytes) {
		copy(sector[loadMarkAt:], loadMark)
	}
}

// foreign reports whether data has a sector that is not blank, and that no run has written.
func foreign(data []byte) bool {
	for sector := range slices.Chunk(data, SectorBytes) {
		blank := bytes.Count(sector, []byte{0}) == len(sector)
		if !blank && !bytes.HasPrefix(sector, stampMagic[:]) && !bytes.Contains(sector, []byte(loadMark)) {
			return true
		}
	}
	return false
}

// empty returns a HoldsDataError if the disk has a signature, or foreign data at its ends or in samples between them.
func (s *subject) empty(ctx context.Context, d *initiator.Disk) error {
	e, err := readEnds(ctx, d)
	if err != nil {
		return err
	}
	if what := e.holds(); what != "" {
		return HoldsDataError{s.url.String(), what}
	}
	found := foreign(e.head) || foreign(e.tail)
	if !found {
		found, err = foreignBetween(ctx, d, int64(len(e.head)), e.size-int64(len(e.tail)))
	}
	if found {
		return HoldsDataError{s.url.String(), "data of an unknown kind"}
	}
	return err
}

// foreignBetween divides a range into equal parts, and reads the first mapped blocks of each. Reading all of it could take hours.
func foreignBetween(ctx context.Context, d *initiator.Disk, from, to int64) (bool, error) {
	const parts, sampleBytes = 64, 64 << 10
	block := int64(d.Capacity.BlockLength)
	step := max((to-from)/parts, sampleBytes, block)
	for at := from; at < to; at += step {
		unmapped, err := unmappedAt(ctx, d, uint64(at/block))
		if err != nil {
			return false, err
		}
		if at = (at/block + unmapped) * block; at >= to {
			break
		}
		data, err := readRange(ctx, d, at, min(at+max(sampleBytes/block, 1)*block, to))
		if err != nil || foreign(data) {
			return err == nil, err
		}
	}
	return false, nil
}

// unmappedAt returns the number of blocks from lba on that the disk reports as unmapped. It is 0 if the disk does not tell.
func unmappedAt(ctx context.Context, d *initiator.Disk, lba uint64) (int64, error) {
	answer := make([]byte, scsi.LBAStatusHeaderLen+2*scsi.LBAStatusLen) // the last descriptor may end before the status changes
	n, err := d.Command(ctx, initiator.GetLBAStatus(lba, len(answer)), nil, answer)
	if _, refused := errors.AsType[*initiator.StatusError](err); refused {
		return 0, nil
	}
	list, _ := scsi.ParseLBAStatus(answer[:n])
	if err != nil || len(list) == 0 || list[0].LBA != lba || list[0].Status != scsi.Deallocated {
		return 0, err
	}
	return int64(list[0].Blocks), nil
}

// readRange reads from the block that contains the byte offset from, up to the offset to, which must end a block.
func readRange(ctx context.Context, d *initiator.Disk, from, to int64) ([]byte, error) {
	const step = 256 << 10
	block := int64(d.Capacity.BlockLength)
	from -= from % block
	data := make([]byte, to-from)
	for at := int64(0); at < int64(len(data)); at += step {
		if err := d.Read(ctx, uint64((from+at)/block), data[at:min(at+step, int64(len(data)))]); err != nil {
			return nil, fmt.Errorf("load: looking for data on the disk: %w", err)
		}
	}
	return data, nil
}
