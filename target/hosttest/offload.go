package hosttest

import (
	"context"
	"errors"

	"petal/target/initiator"
	"petal/target/scsi"
)

// transferMax is the size of the reads and writes that a host falls back to when it cannot offload.
const transferMax = 1 << 20

// Copy copies n bytes within the disk. It offloads as much as the system would, and reads and writes the rest.
func (h *Host) Copy(ctx context.Context, from, to, n uint64) error {
	var done uint64
	var err error
	if h.profile.copy != nil {
		done, err = h.profile.copy(h, ctx, from/h.block, to/h.block, n/h.block)
	}
	return h.finish(ctx, to, n, done*h.block, err, func(p []byte, at uint64) error {
		_, err := h.ReadAt(ctx, p, from+at)
		return err
	})
}

// Zero makes n bytes read as zeros. It offloads as much as the system would, and writes zeros to the rest.
func (h *Host) Zero(ctx context.Context, off, n uint64) error {
	done, err := h.profile.zero(h, ctx, off/h.block, n/h.block)
	return h.finish(ctx, off, n, done*h.block, err, func([]byte, uint64) error { return nil })
}

// finish completes an operation on the n bytes at off. The parameter "offloaded" is the number of leading bytes
// that the target has already handled. finish writes the rest, with data that the function "fill" supplies. The
// parameter "why" is the error, if any, that stopped the offload.
func (h *Host) finish(ctx context.Context, off, n, offloaded uint64, why error, fill func(p []byte, at uint64) error) error {
	h.Offloaded += offloaded
	if why != nil && !errors.Is(why, ErrIO) {
		return why
	}
	_, err := inSteps(n-offloaded, transferMax, func(at, n uint64) error {
		p := make([]byte, n)
		err := fill(p, offloaded+at)
		if err == nil {
			_, err = h.WriteAt(ctx, p, off+offloaded+at)
		}
		return err
	})
	return err
}

func (h *Host) zeroByWriteSame(ctx context.Context, lba, blocks uint64) (uint64, error) {
	return inSteps(blocks, h.writeSameMax, func(at, n uint64) error {
		_, err := h.send(ctx, request{cdb: initiator.WriteSame16(lba+at, uint32(n), 0), out: make([]byte, h.block)})
		return err
	})
}

// copyByXCOPY sends one segment of 4 MiB in each command, which is the default of ESXi.
func (h *Host) copyByXCOPY(ctx context.Context, from, to, blocks uint64) (uint64, error) {
	return inSteps(blocks, 4<<20/h.block, func(at, n uint64) error {
		list := scsi.CopyList{Devices: []scsi.CopyDevice{{NAA: h.naa, BlockLength: uint32(h.block)}},
			Segments: []scsi.CopySegment{{FromLBA: from + at, ToLBA: to + at, Blocks: uint16(n)}}}.Append(nil)
		_, err := h.send(ctx, request{cdb: initiator.CopyOut(scsi.SAExtendedCopy, 0, len(list)), out: list})
		return err
	})
}

// copyByToken creates and writes tokens for as long as that makes progress.
func (h *Host) copyByToken(ctx context.Context, from, to, blocks uint64) (done uint64, err error) {
	for done < blocks && h.tokenMax > 0 {
		ranges := []scsi.BlockRange{{LBA: from + done, Blocks: uint32(min(blocks-done, h.tokenMax))}}
		err := h.sendToken(ctx, scsi.SAPopulateToken, scsi.PopulateToken{Ranges: ranges}.Append(nil))
		if _, short := h.information(err, counted); err != nil && !short {
			return done, err
		}
		info, err := h.tokenResult(ctx)
		if info.Token == nil || info.Blocks == 0 {
			return done, err
		}
		n, err := h.writeToken(ctx, *info.Token, to+done, info.Blocks)
		if done += n; n < info.Blocks {
			return done, err
		}
	}
	return done, nil
}

func (h *Host) zeroByToken(ctx context.Context, lba, blocks uint64) (uint64, error) {
	return h.writeToken(ctx, scsi.Token{0xFF, 0xFF, 0x00, 0x01, 6: 0x01, 0xF8}, lba, blocks)
}

// writeToken behaves like ClasspWriteUsingTokenTransferPacketDone in Windows. It takes GOOD to mean that all
// blocks were written. After a failure, it takes the number of written blocks from the sense data. Only if
// the sense data has no count does it ask the target for one.
func (h *Host) writeToken(ctx context.Context, token scsi.Token, lba, blocks uint64) (done uint64, err error) {
	for done < blocks && h.tokenMax > 0 {
		n := min(blocks-done, h.tokenMax)
		list := scsi.WriteUsingToken{Token: token, Offset: done, Ranges: []scsi.BlockRange{{LBA: lba + done, Blocks: uint32(n)}}}
		if err := h.sendToken(ctx, scsi.SAWriteUsingToken, list.Append(nil)); err != nil {
			if n, _ = h.information(err, counted); n == 0 {
				info, askErr := h.tokenResult(ctx)
				if n = info.Blocks; n == 0 {
					return done, errors.Join(err, askErr)
				}
			}
		}
		done += n
	}
	return done, nil
}

func (h *Host) sendToken(ctx context.Context, action uint8, list []byte) error {
	h.listID++
	_, err := h.send(ctx, request{cdb: initiator.CopyOut(action, h.listID, len(list)), out: list})
	return err
}

// tokenResult asks for the result of the latest token command. The field Blocks of the result is 0 unless the
// command has succeeded, wholly or in part.
func (h *Host) tokenResult(ctx context.Context) (scsi.TokenInfo, error) {
	t, err := h.send(ctx, request{cdb: initiator.TokenInfo(h.listID, 1024), in: 1024})
	if err != nil {
		return scsi.TokenInfo{}, err
	}
	info, _ := scsi.ParseTokenInfo(t.In)
	if info.State != scsi.CopyGood && info.State != scsi.CopyShort {
		info.Blocks = 0
	}
	return info, nil
}
