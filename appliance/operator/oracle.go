package operator

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"petal/cluster/brick"
	"petal/cluster/slab"
	"petal/journal/vfs"
)

// oracle decides which blocks must survive a run. A version must survive if
//   - it was written after the last failure;
//   - it was written before the first failure, and the failures have destroyed data on no more nodes than its scheme
//     tolerates; or
//   - a brick that outlived the last failure held it intact, as a copy or as a data shard.
//
// The oracle does not compute parity. If more nodes are damaged than a scheme tolerates, an older version must survive
// only if a brick held it intact.
type oracle struct {
	beforeFirst, beforeLast version         // the newest versions at the first and at the last failure
	damaged                 map[string]bool // the nodes on which data was destroyed
	bricks                  []brick.Options // copies of the bricks of all nodes after the last failure

	found map[version]string // the intact versions on those bricks, with the path of one brick each; nil until it is needed
}

// mustSurvive reports whether a block must still be readable. A block can have several possible versions
// after failed writes, and it must be readable only if all of them must survive.
func (o *oracle) mustSurvive(m misread) (bool, error) {
	for _, v := range m.want {
		if v > o.beforeLast || v <= o.beforeFirst && len(o.damaged) <= tolerance[m.image.scheme] {
			continue
		}
		if o.found == nil {
			o.found = map[version]string{}
			for _, b := range o.bricks {
				if err := o.survey(b); err != nil {
					return false, fmt.Errorf("the oracle cannot read a copy of brick %s: %w", b.Path, err)
				}
			}
		}
		if o.found[v] == "" {
			return false, nil
		}
	}
	return true, nil
}

// needlessLoss returns the error for a block that had to survive.
func (o *oracle) needlessLoss(m misread) error {
	where := ""
	if path := o.found[m.want[0]]; path != "" {
		where = " on " + path
	}
	return fmt.Errorf("a good copy existed%s, but %v", where, m)
}

// survey adds the versions that a brick holds to o.found. It does not simply search the brick's files,
// because that would also find deleted data. Instead, it destages the journal, runs brick.Check, and records
// the blocks that the check reads.
func (o *oracle) survey(opt brick.Options) error {
	opt.Pool, opt.Manual = slab.New(64<<20), true
	defer opt.Pool.Discard()
	b, _, err := brick.Open(opt)
	if errors.Is(err, brick.ErrNoBrick) {
		return nil
	} else if err != nil {
		return err
	}
	for b.Step() || b.StepDestage(0) {
	}
	if err := errors.Join(b.StepFlushMap(), b.Close()); err != nil {
		return err
	}
	var mu sync.Mutex
	opt.FS = watchedFS{opt.FS, func(data []byte) {
		mu.Lock()
		defer mu.Unlock()
		for block := range slices.Chunk(data[:len(data)/BlockSize*BlockSize], BlockSize) {
			o.found[versionOf(block)] = opt.Path
		}
	}}
	_, err = brick.Check(opt, func(brick.Problem) {})
	return err
}

// watchedFS is a file system that passes everything read from a brick's data files to the callback see.
type watchedFS struct {
	vfs.FS
	see func([]byte)
}

func (w watchedFS) Open(name string, how vfs.Mode) (vfs.File, error) {
	f, err := w.FS.Open(name, how)
	if err != nil || !strings.HasPrefix(name, "data/") {
		return f, err
	}
	return watchedFile{f, w.see}, nil
}

type watchedFile struct {
	vfs.File
	see func([]byte)
}

func (f watchedFile) ReadAt(p []byte, off int64) (int, error) { return f.ReadVec([][]byte{p}, off) }

func (f watchedFile) ReadVec(vec [][]byte, off int64) (int, error) {
	n, err := f.File.ReadVec(vec, off)
	f.see(slices.Concat(vec...)[:n])
	return n, err
}

// Corrupt changes about a quarter of the used blocks in the content of a data file, and reports
// whether it has changed any. The seed decides which.
func Corrupt(data []byte, seed uint64) (changed bool) {
	for block := range slices.Chunk(data[:len(data)/BlockSize*BlockSize], BlockSize) {
		var sum uint64
		for _, x := range block[:16] {
			sum = sum*131 + uint64(x)
		}
		if sum != 0 && (sum^seed)*0x9e3779b97f4a7c15>>62 == 0 {
			block[100]++
			changed = true
		}
	}
	return changed
}
