package consensus

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path"

	"petal/cluster/atomicfile"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/journal/vfs"
)

// The state file holds raft's snapshot of the state. Numbers are little-endian:
//
//	 0  8  magic "PETALSNP"
//	 8  4  format: the lowest release that may open the directory
//	12  4  CRC32C of all that follows
//	16  8  length of the message
//	24     Snapshot message (metapb)
//
// Only the format is changed in place (format.go). For any other change, the file is replaced in these steps:
//  1. Write a temporary file.
//  2. Sync it.
//  3. Rename it.
//  4. Sync the directory.
//  5. Trim the log.
//
// A crash before step 3 leaves the old file, the whole log, and a temporary file that is overwritten later. A
// crash after step 3 leaves either the old or the new file, and that file is complete. A crash after step 4
// may leave entries in the log that the new file already includes; replay skips them. If the snapshot came
// from the leader, the log may instead end before the snapshot or conflict with it. The next start then
// discards the log and continues after the snapshot.
const (
	stateFileMagic  = "PETALSNP"
	stateFileFormat = 2 // the format of petal 0.1
	stateFileHeader = 24
	stateFileName   = "snapshot"
	maxStateBytes   = 1 << 30
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// writeStateFile replaces the state file. The state is durable on return.
func writeStateFile(fsys vfs.FS, dir string, s *meta.State, format uint32) error {
	msg, err := s.Marshal()
	if err != nil {
		return err
	}
	buf := make([]byte, stateFileHeader, stateFileHeader+len(msg))
	copy(buf, stateFileMagic)
	binary.LittleEndian.PutUint32(buf[8:], format)
	binary.LittleEndian.PutUint64(buf[16:], uint64(len(msg)))
	buf = append(buf, msg...)
	binary.LittleEndian.PutUint32(buf[12:], crc32.Checksum(buf[16:], castagnoli))
	return atomicfile.WriteFS(fsys, path.Join(dir, stateFileName), buf) // steps 1 to 4 above
}

// readStateFile returns the stored state and the file's format, or the zero State and 0 if there is no file.
func readStateFile(fsys vfs.FS, dir string) (_ *meta.State, format uint32, err error) {
	name := path.Join(dir, stateFileName)
	defer func() {
		if err != nil {
			err = fmt.Errorf("%s: %w", name, err)
		}
	}()
	f, err := fsys.Open(name, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return &meta.State{}, 0, nil
	}
	if err != nil {
		return nil, 0, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, 0, err
	}
	if size < stateFileHeader || size > maxStateBytes {
		return nil, 0, fmt.Errorf("%w: the file has an impossible size of %d bytes", meta.ErrCorrupt, size)
	}
	buf := make([]byte, size)
	if _, err := f.ReadAt(buf, 0); err != nil {
		return nil, 0, err
	}
	s, err := parseStateFile(buf)
	return s, binary.LittleEndian.Uint32(buf[8:]), err
}

func parseStateFile(buf []byte) (*meta.State, error) {
	if len(buf) < stateFileHeader || string(buf[:8]) != stateFileMagic {
		return nil, fmt.Errorf("%w: this is not a state file", meta.ErrCorrupt)
	}
	switch v := binary.LittleEndian.Uint32(buf[8:]); {
	case v > change.Release:
		return nil, fmt.Errorf("%w: it needs petal %s, but this node runs petal %s", meta.ErrNewer, change.Version(v), change.Version(change.Release))
	case v < stateFileFormat:
		return nil, fmt.Errorf("%w: unknown file format %d", meta.ErrCorrupt, v)
	}
	if n := binary.LittleEndian.Uint64(buf[16:]); n != uint64(len(buf)-stateFileHeader) {
		return nil, fmt.Errorf("%w: the file should hold %d bytes, but holds %d", meta.ErrCorrupt, n, len(buf)-stateFileHeader)
	}
	if crc32.Checksum(buf[16:], castagnoli) != binary.LittleEndian.Uint32(buf[12:]) {
		return nil, fmt.Errorf("%w: wrong checksum", meta.ErrCorrupt)
	}
	return meta.Unmarshal(buf[stateFileHeader:])
}
