package hosttest

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"petal/target/initiator"
	"petal/target/scsi"
)

// When the target fails a command, the Host returns an error that wraps one of these errors and an *initiator.StatusError.
var (
	ErrIO       = errors.New("I/O error")
	ErrNoSpace  = errors.New("no space")
	ErrLost     = errors.New("the disk is gone")
	ErrUnjudged = errors.New("the test host does not know how to react")
)

// requeueLimit is how long a host keeps resending a command if the target's answer calls for the reaction "requeue"
// (see reactions.go). These attempts do not use up the profile's retries. The value is the 180 s that Linux allows.
const requeueLimit = 3 * time.Minute

// Host uses one disk as an operating system does. Offsets and lengths are bytes, in whole blocks. It is not safe for
// concurrent use.
type Host struct {
	// Size is the capacity that the host last read.
	Size uint64
	// Offloaded counts the bytes that Copy and Zero have offloaded to the target.
	Offloaded uint64
	// Seen counts the answers with sense data by their code.
	Seen map[scsi.Code]int

	profile *Profile
	session *initiator.Session
	block   uint64
	listID  uint32 // list identifier of the latest token command

	naa                                    [16]byte
	slab, unmapMax, writeSameMax, tokenMax uint64 // in blocks, from the VPD pages
}

// Open probes the session's disk with the commands that the operating system of p sends to a new disk.
func Open(ctx context.Context, p *Profile, s *initiator.Session) (*Host, error) {
	h := &Host{profile: p, session: s, Seen: map[scsi.Code]int{}}
	pages := map[uint8][]byte{}
	for _, r := range p.probe {
		t, err := h.send(ctx, r)
		if err != nil {
			return nil, err
		}
		if scsi.Opcode(r.cdb[0]) == scsi.OpInquiry {
			pages[r.cdb[2]] = t.In
		}
	}
	be, limits := binary.BigEndian, pages[scsi.VPDBlockLimits]
	h.naa = [16]byte(pages[scsi.VPDIdentification][8:])
	h.unmapMax, h.slab, h.writeSameMax = uint64(be.Uint32(limits[20:])), uint64(be.Uint32(limits[28:])), be.Uint64(limits[36:])
	// Windows offloads only if the token limits are the first descriptor of the page, and exactly this long.
	if page := pages[scsi.VPDThirdPartyCopy]; page != nil && be.Uint32(page[4:]) == 0x20 {
		h.tokenMax = be.Uint64(page[24:])
	}
	return h, h.Rescan(ctx)
}

// send sends a command until the profile considers it completed or failed. The task holds the last answer.
func (h *Host) send(ctx context.Context, r request) (*initiator.Task, error) {
	left, deadline, resized := h.profile.retries(r.cdb), time.Now().Add(requeueLimit), false
	for {
		t := &initiator.Task{LUN: h.session.LUN(), CDB: r.cdb, Out: r.out, In: make([]byte, r.in)}
		err := h.session.Do(ctx, t)
		refusal, answered := errors.AsType[*initiator.StatusError](err)
		if !answered {
			if err == nil && resized {
				err = h.Rescan(ctx)
			}
			return t, err
		}
		if refusal.Status == scsi.StatusCheckCondition {
			h.Seen[refusal.Sense.Code]++
		}
		left -= t.Sends - 1 // a lost connection costs a retry, too
		kind := ErrIO
		switch reaction := h.reactionTo(refusal); reaction {
		case retry, resize:
			resized = resized || reaction == resize
			if left--; left >= 0 {
				continue
			}
		case requeue:
			if time.Now().Before(deadline) {
				continue
			}
		case noSpace:
			kind = ErrNoSpace
		case lost:
			kind = ErrLost
		case unjudged:
			kind = ErrUnjudged
		}
		return t, fmt.Errorf("%s: command %02Xh: %w: %w", h.profile.Name, r.cdb[0], kind, refusal)
	}
}

func (h *Host) reactionTo(e *initiator.StatusError) reaction {
	return h.profile.reactionTo(answer{e.Status, e.Sense.Key, e.Sense.Code})
}

// information returns the INFORMATION field of an error's sense data, provided that the host's reaction to the
// error equals the parameter "want".
func (h *Host) information(err error, want reaction) (info uint64, ok bool) {
	e, answered := errors.AsType[*initiator.StatusError](err)
	if !answered || h.reactionTo(e) != want {
		return 0, false
	}
	return e.Sense.Info, e.Sense.HasInfo
}

// Rescan reads the capacity.
func (h *Host) Rescan(ctx context.Context) error {
	t, err := h.send(ctx, request{cdb: initiator.ReadCapacity16(32), in: 32})
	if err != nil {
		return err
	}
	c, _ := scsi.ParseCapacity16(t.In)
	h.block, h.Size = uint64(c.BlockLength), c.Blocks*uint64(c.BlockLength)
	return nil
}

// ReadAt reads with one command. After an error, n is the number of bytes that the host considers read.
func (h *Host) ReadAt(ctx context.Context, p []byte, off uint64) (n int, err error) {
	t, err := h.send(ctx, request{cdb: initiator.Read16(off/h.block, uint32(uint64(len(p))/h.block)), in: len(p)})
	return copy(p, t.In[:h.completed(t, err, off, len(p))]), err
}

// WriteAt writes with one command. After an error, n is the number of bytes that the host considers written.
func (h *Host) WriteAt(ctx context.Context, p []byte, off uint64) (n int, err error) {
	t, err := h.send(ctx, request{cdb: initiator.Write16(off/h.block, uint32(uint64(len(p))/h.block)), out: p})
	return h.completed(t, err, off, len(p)), err
}

// completed returns how many of the n bytes of a read or write the host considers done (sd_completed_bytes in
// Linux).
func (h *Host) completed(t *initiator.Task, err error, off uint64, n int) int {
	if err == nil {
		return n
	}
	lba, ok := h.information(err, upToLBA)
	if bad := lba * h.block; ok && bad >= off && bad < off+uint64(n) {
		return min(int(bad-off), n-int(t.Residual.Count))
	}
	return 0
}

// Flush sends SYNCHRONIZE CACHE.
func (h *Host) Flush(ctx context.Context) error {
	_, err := h.send(ctx, request{cdb: initiator.SyncCache10(0, 0)})
	return err
}

// Discard unmaps a range, using the largest commands that the disk allows.
func (h *Host) Discard(ctx context.Context, off, n uint64) error {
	_, err := inSteps(n/h.block, h.unmapMax, func(at, blocks uint64) error {
		list := initiator.UnmapList(initiator.Extent{LBA: off/h.block + at, Blocks: uint32(blocks)})
		_, err := h.send(ctx, request{cdb: initiator.Unmap(uint16(len(list))), out: list})
		return err
	})
	return err
}

// Slabs reports which slabs in the first n bytes hold data, and returns the length of a slab in bytes. A slab
// is Windows' term for one unit of the unmap granularity. Like Windows, Slabs uses GET LBA STATUS and rounds
// each descriptor up to whole slabs.
func (h *Host) Slabs(ctx context.Context, n uint64) (length uint64, mapped []bool, err error) {
	for length = h.slab * h.block; uint64(len(mapped))*length < n; {
		t, err := h.send(ctx, request{cdb: initiator.GetLBAStatus(uint64(len(mapped))*h.slab, 4096), in: 4096})
		if err != nil {
			return 0, nil, err
		}
		list, _ := scsi.ParseLBAStatus(t.In)
		if len(list) == 0 {
			return 0, nil, errors.New("GET LBA STATUS has returned no descriptor")
		}
		for _, d := range list {
			for range (uint64(d.Blocks) + h.slab - 1) / h.slab {
				mapped = append(mapped, d.Status == scsi.Mapped)
			}
			if uint64(d.Blocks)%h.slab != 0 {
				break
			}
		}
	}
	return length, mapped[:n/length], nil
}

// inSteps divides a length n into consecutive parts of at most step, and calls do for each part until one
// fails. It returns the total length of the parts that succeeded.
func inSteps(n, step uint64, do func(at, n uint64) error) (done uint64, err error) {
	for done < n {
		k := min(step, n-done)
		if err := do(done, k); err != nil {
			return done, err
		}
		done += k
	}
	return done, nil
}
