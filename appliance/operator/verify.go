package operator

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

func (r *run) verify() error { return r.verifyImages(r.snapshots, r.load.disks) }

// verifyImages reads every block of the given snapshots and disks. It reads each snapshot through a clone. It
// overwrites any lost blocks, as a restore from a backup would.
func (r *run) verifyImages(snapshots, disks []*image) error {
	resume, err := r.pauseHosts()
	defer resume()
	if err != nil {
		return err
	}
	for _, x := range snapshots {
		r.clones++
		clone := x.copyAs(fmt.Sprint("clone", r.clones))
		if result, err := r.petal("snapshot clone " + x.name + " " + clone.name + " --open"); err != nil && result.Status != damaged {
			return err
		}
		if err := r.verifyDisk(clone); err != nil {
			return fmt.Errorf("snapshot %s: %w", x.name, err)
		}
		if _, err := r.petal("disk delete " + clone.name + " --force"); err != nil {
			return err
		}
	}
	for _, d := range disks {
		if err := r.verifyDisk(d); err != nil {
			return err
		}
		if err := r.restoreListed(d); err != nil {
			return err
		}
	}
	return nil
}

// pauseHosts stops the load, and waits until its commands have ended.
func (r *run) pauseHosts() (resume func(), _ error) {
	r.load.locked(func() { r.load.paused = true })
	resume = func() { r.load.locked(func() { r.load.paused = false }) }
	return resume, r.until("the commands of hosts end", func() (idle bool) {
		r.load.locked(func() { idle = r.load.inFlight == 0 })
		return idle
	})
}

// restoreListed overwrites the blocks of a disk that the status lists as lost, although hosts can still read them from a
// node's cache. It leaves the blocks that had to survive as they are, so that later reads check them.
func (r *run) restoreListed(d *image) error {
	for _, x := range r.operator.lost {
		if x.Disk != d.name || x.Snapshot != "" {
			continue
		}
		for _, lost := range x.Ranges {
			for block := range diskBlocks {
				if at := uint64(r.load.offset(block)); at < lost.Offset || at >= lost.Offset+lost.Length {
					continue
				}
				must, err := r.oracle.mustSurvive(misread{image: d, block: block, want: d.blocks[block]})
				if err == nil && !must {
					r.Lost++
					err = r.write(d, block, 1)
				}
				if err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// overwriteUnused writes to the lost chunks of a disk that lie between those that hosts use. A copy of a gap has such chunks.
func (r *run) overwriteUnused(disk string) error {
	const chunkBytes = chunkBlocks * BlockSize
	filling := bytes.Repeat([]byte{1}, chunkBytes)
	for _, x := range r.operator.lost {
		if x.Disk != disk || x.Snapshot != "" {
			continue
		}
		for _, lost := range x.Ranges {
			for at := int(lost.Offset - lost.Offset%chunkBytes); at < int(lost.Offset+lost.Length); at += chunkBytes {
				if at%r.load.offset(chunkBlocks) == 0 {
					continue
				}
				if err := r.insist("a write to "+disk, func(done func(error)) { r.Write(disk, at, filling, done) }); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// verifyDisk reads a disk, checks that no good copy of its lost blocks survived, and overwrites those blocks.
//
// Petal cannot know which blocks of an outdated copy are still current, so it serves such a copy only if the
// administrator asks for older data. If blocks are unreadable although a copy of them survived, verifyDisk
// asks for older data. The blocks must then read correctly.
func (r *run) verifyDisk(d *image) error {
	wrong, err := r.readAll(d)
	if err != nil {
		return err
	}
	var hidden []misread
	var lost []int
	for _, m := range wrong {
		if must, err := r.oracle.mustSurvive(m); err == nil && must && m.err != nil {
			hidden = append(hidden, m)
			continue
		}
		if err := r.excuse(m); err != nil {
			return err
		}
		lost = append(lost, m.block)
	}
	for r.Lost += len(lost); len(lost) > 0; {
		n := 1
		for n < len(lost) && lost[n] == lost[0]+n && lost[n]%chunkBlocks != 0 {
			n++
		}
		if err := r.write(d, lost[0], n); err != nil {
			return err
		}
		lost = lost[n:]
	}
	if len(hidden) == 0 {
		return nil
	}
	r.Hidden += len(hidden)
	r.operator.Logf("%d blocks of %s are unreadable although a copy survived: asking for older data", len(hidden), d.name)
	if err := r.clearLoss(d.name); err != nil {
		return errors.Join(r.excuse(hidden[0]), err)
	}
	if wrong, err = r.readAll(d); len(wrong) > 0 {
		return fmt.Errorf("%w (and %d more)", r.oracle.needlessLoss(wrong[0]), len(wrong)-1)
	}
	return err
}

var awayAdvice = regexp.MustCompile("may still return(?s:.*)`petal (cluster accept-loss --away-copies [^`]+)`")

// clearLoss asks for the older data of a disk, and follows the advice of that command.
func (r *run) clearLoss(disk string) error {
	line := "disk set " + disk + " --clear-loss"
	for {
		result, err := r.petal(line)
		switch advice := awayAdvice.FindStringSubmatch(result.Err); {
		case advice != nil:
			if _, err := r.petal(advice[1] + " --yes"); err != nil {
				return err
			}
		case strings.Contains(result.Err, line+" --force`"):
			line += " --force"
		default:
			return err
		}
	}
}

// readAll returns the blocks of a disk that are unreadable or wrong.
func (r *run) readAll(want *image) (all []misread, err error) {
	var read func(block, n int) error
	read = func(block, n int) error {
		var wrong []misread
		err := r.insist(fmt.Sprintf("a read of block %d of %s", block, want.name), func(done func(error)) {
			r.load.read(want, block, n, func(w []misread, err error) {
				wrong = w
				done(err)
			})
		})
		switch {
		case !errors.Is(err, ErrMedium):
			all = append(all, wrong...)
			return err
		case n == 1:
			all = append(all, misread{image: want, block: block, want: want.blocks[block], err: err})
			return nil
		}
		return errors.Join(read(block, n/2), read(block+n/2, n/2))
	}
	for block := 0; block < diskBlocks && err == nil; block += chunkBlocks {
		err = read(block, chunkBlocks)
	}
	return all, err
}

// excuse checks whether a misread block is acceptable. It returns an error if the block had to survive. It
// also returns an error if the host received wrong data, unless the operator had asked for older data, or the block
// lacks only writes from the time of the failures, in a disk that a recovery has reported.
func (r *run) excuse(m misread) error {
	switch must, err := r.oracle.mustSurvive(m); {
	case err != nil:
		return err
	case must:
		return r.oracle.needlessLoss(m)
	case m.err == nil && m.image.bypassed && r.load.replaced(m.want, m.got, r.oracle.beforeFirst):
	case m.err == nil && !m.asked:
		return fmt.Errorf("a lost block does not read as MEDIUM ERROR: %v", m)
	}
	return nil
}

// judge calls excuse for every block that a host has read with wrong content during the run.
func (r *run) judge() error {
	var all []misread
	r.load.locked(func() { r.load.paused, all = true, slices.Clone(r.load.misreads) })
	for _, m := range all {
		if err := r.excuse(m); err != nil {
			return err
		}
	}
	return nil
}
