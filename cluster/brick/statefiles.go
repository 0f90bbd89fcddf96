package brick

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"

	"petal/journal/vfs"
)

// The files state.0 and state.1 hold the brick's copy of the cluster state. The brick does not
// interpret the state. It only knows the index of each version, which grows with every change.
//
// A file is a sequence of records. Each record begins at a multiple of 4 KiB and is little-endian:
//
//	 0  magic    8   "petalsta"
//	 8  crc     u32  CRC32C of the brick's uuid and of everything from offset 12 on
//	12  kind    u32  1: the whole state, 2: changes, 3: a gap
//	16  after   u64  of changes: the index of the state that they apply to
//	24  index   u64  of the state that results
//	32  length  u64  bytes of data
//	40  data
//
// The first record of a file is a whole state, and changes are appended to it. When the file is full, the
// whole state is written to the beginning of the other file. The previous copy stays intact meanwhile, so a
// crash can only tear a record that nothing depends on yet. Records left over from a file's earlier use have
// lower indexes than its first record and are ignored.
//
// A large state is written to the other file ahead of time, while changes are still appended to the
// current one. The newest copy is therefore the one whose changes reach furthest.
//
// A record of the kind "gap" has no data. It shows that the state reached an index that could not be copied.
const (
	stateMagic  = "petalsta"
	stateHeader = 40
	// maxStateFile bounds what is read into memory: twice the largest state of cluster/meta.
	maxStateFile = 2<<30 + 1<<20
)

var stateNames = [2]string{"state.0", "state.1"}

const (
	stateWhole = iota + 1
	stateChanges
	stateGap
)

// stateRecord is a record of a state file.
type stateRecord struct {
	kind         uint32
	after, index uint64
	data         []byte
}

// size returns the bytes that the record takes in a file.
func (r *stateRecord) size() int64 {
	return (stateHeader + int64(len(r.data)) + vfs.BlockSize - 1) &^ (vfs.BlockSize - 1)
}

func stateSum(brick [16]byte, b []byte) uint32 {
	return crc32.Update(crc32.Checksum(brick[:], castagnoli), castagnoli, b)
}

// encode returns the record in whole, aligned blocks.
func (r *stateRecord) encode(brick [16]byte) []byte {
	le, b := binary.LittleEndian, vfs.AlignedBuffer(int(r.size()))
	copy(b, stateMagic)
	le.PutUint32(b[12:], r.kind)
	le.PutUint64(b[16:], r.after)
	le.PutUint64(b[24:], r.index)
	le.PutUint64(b[32:], uint64(len(r.data)))
	copy(b[stateHeader:], r.data)
	le.PutUint32(b[8:], stateSum(brick, b[12:stateHeader+len(r.data)]))
	return b
}

// parseStateRecords returns the intact records of a file in order. It skips damaged blocks.
func parseStateRecords(brick [16]byte, file []byte) (records []stateRecord) {
	le := binary.LittleEndian
	for at := int64(0); at+stateHeader <= int64(len(file)); {
		b, step := file[at:], int64(vfs.BlockSize)
		n := le.Uint64(b[32:])
		if string(b[:8]) == stateMagic && n <= uint64(len(b)-stateHeader) && le.Uint32(b[8:]) == stateSum(brick, b[12:stateHeader+n]) {
			r := stateRecord{le.Uint32(b[12:]), le.Uint64(b[16:]), le.Uint64(b[24:]), b[stateHeader : stateHeader+n]}
			records, step = append(records, r), r.size()
		}
		at += step
	}
	return records
}

// StateCopy is a brick's copy of the cluster state, in the encoding of its StateSource.
type StateCopy struct {
	Whole   []byte   // nil: the brick has no usable copy
	Changes [][]byte // to be applied to Whole, in order
	Index   uint64   // index of the state after all Changes
	// Reached is the highest index in any intact record. If it is greater than Index, the copy is damaged or
	// the file system was full, and the brick's data may depend on a later state.
	Reached uint64

	file int // index of the file that holds Whole
}

// ReadState reads the copy of the cluster state from the brick with the given uuid. It locks
// nothing and changes nothing. A brick that has no copy yields the zero StateCopy. If a file cannot
// be read, ReadState returns the error together with the contents of the other file.
func ReadState(fsys vfs.FS, brick [16]byte) (c StateCopy, err error) {
	for i, name := range stateNames {
		file, readErr := readStateFile(fsys, name, maxStateFile)
		err = errors.Join(err, readErr)
		c.add(i, parseStateRecords(brick, file))
	}
	return c, err
}

// add updates c with the state in a file's records, if that state is newer.
func (c *StateCopy) add(file int, records []stateRecord) {
	x := StateCopy{Reached: c.Reached, file: file}
	for _, r := range records {
		x.Reached = max(x.Reached, r.index)
		switch {
		case r.kind == stateWhole && r.index > x.Index:
			x.Whole, x.Changes, x.Index = r.data, nil, r.index
		case r.kind == stateChanges && x.Whole != nil && r.after == x.Index && r.index > x.Index:
			x.Changes, x.Index = append(x.Changes, r.data), r.index
		}
	}
	if c.Reached = x.Reached; x.Index > c.Index {
		*c = x
	}
}

// openStateFile opens a state file for durable writes, and creates it if necessary. Its name is durable on return.
func openStateFile(fsys vfs.FS, name string) (vfs.File, error) {
	f, err := fsys.Open(name, vfs.Direct|vfs.DSync)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = fsys.Create(name, vfs.Direct|vfs.DSync)
	}
	if err != nil {
		return nil, err
	}
	if err := fsys.SyncDir("."); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// readStateFile returns up to limit bytes of a state file, or nil if there is no such file.
func readStateFile(fsys vfs.FS, name string, limit int64) ([]byte, error) {
	f, err := fsys.Open(name, vfs.Direct)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil || size < vfs.BlockSize {
		return nil, err
	}
	b := vfs.AlignedBuffer(int(min(size, limit) &^ (vfs.BlockSize - 1)))
	if _, err := f.ReadAt(b, 0); err != nil {
		return nil, err
	}
	return b, nil
}
