package brick

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"slices"

	"petal/cluster/brick/defect"
	"petal/journal/vfs"
	"petal/placement"
)

// The file super holds four copies of the superblock, 64 KiB apart. Each copy is little-endian:
//
//	  0  magic        8   "petalbrk"
//	  8  format      u32  1
//	 12  length      u32  bytes of the copy, CRC included
//	 16  sequence    u64  the intact copy with the highest sequence is current
//	 24  cluster     16
//	 40  brick       16   uuid; seeds the journal's checksums
//	 56  node        u32
//	 60  incarnation u32  of the node when it last opened the brick; set by the node (R14)
//	 64  links       u32  count, then for each: gmap u32, position u32, ver u64, solo u32, resync bound u32
//	  .  router      u64 version, u32 count of bricks, 16 each, u32 0 or 4096, then a u16 index for each bucket
//	end  crc         u32  CRC32C of everything before it
//
// Magic, format, length and the trailing CRC keep their positions in all future formats, so that a corrupt
// copy is never mistaken for a newer one.
//
// The superblock is replaced in four steps: write copies 0 and 1, sync, write copies 2 and 3, sync. Until the first
// sync completes, copies 2 and 3 are unchanged. Once that sync has completed, copies 0 and 1 hold the new version.
// A crash thus always leaves an intact copy, and the intact copy with the highest sequence is either the old or the
// new superblock. A failed sync fails the brick.
const (
	superName   = "super"
	superMagic  = "petalbrk"
	superFormat = 1
	superCopies = 4
	superStride = 64 << 10
	superFixed  = 68
	linkSize    = 24
	linksMax    = 2048 // equals maxLinks in cluster/meta
	bricksMax   = 256
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Identity identifies a brick and the cluster and node that own it.
type Identity struct {
	Cluster [16]byte
	Brick   [16]byte // uuid of the brick itself
	Server  uint32
}

// LinkID names a link by its position on the ring of a gmap.
type LinkID = placement.LinkID

// LinkVersion is the brick's own record of a link's configuration (R14). Ver is the highest version under
// which this brick took part in the link, and Solo is true if all other members were then out of sync.
//
// Records of versions up to ResyncBound may lack marks for a member that is currently out of sync (R8). If
// ResyncBound is zero, the bound is unknown, and records of any version may lack them.
type LinkVersion struct {
	Ver         uint64
	Solo        bool
	ResyncBound uint32
}

// Router is a table that assigns buckets to the bricks of a node. It is part of the superblock's format, but
// nodes leave it empty, because the cluster state assigns whole links to bricks.
type Router struct {
	Version uint64
	Bricks  [][16]byte
	Table   []uint16 // index into Bricks for each bucket; empty: everything is on Bricks[0]
}

// Super is the superblock of a brick.
type Super struct {
	Identity
	Sequence    uint64
	Incarnation uint32
	Links       map[LinkID]LinkVersion
	Router      Router
}

func (s *Super) clone() *Super {
	c := *s
	c.Links = make(map[LinkID]LinkVersion, len(s.Links))
	maps.Copy(c.Links, s.Links)
	c.Router.Bricks = slices.Clone(s.Router.Bricks)
	c.Router.Table = slices.Clone(s.Router.Table)
	return &c
}

// check refuses a superblock that exceeds the format's bounds.
func (s *Super) check() error {
	if len(s.Links) > linksMax || len(s.Router.Bricks) > bricksMax {
		return fmt.Errorf("brick: superblock cannot hold %d links and %d bricks", len(s.Links), len(s.Router.Bricks))
	}
	if n := len(s.Router.Table); n != 0 && n != placement.Buckets {
		return fmt.Errorf("brick: a router table has %d entries, not %d", n, placement.Buckets)
	}
	for b, i := range s.Router.Table {
		if int(i) >= len(s.Router.Bricks) {
			return fmt.Errorf("brick: the router assigns bucket %d to brick %d, but there are only %d bricks", b, i, len(s.Router.Bricks))
		}
	}
	return nil
}

func (s *Super) encode() []byte {
	le := binary.LittleEndian
	b := append(make([]byte, 0, 1024), superMagic...)
	b = le.AppendUint32(b, superFormat)
	b = le.AppendUint32(b, 0)
	b = le.AppendUint64(b, s.Sequence)
	b = append(b, s.Cluster[:]...)
	b = append(b, s.Brick[:]...)
	b = le.AppendUint32(b, s.Server)
	b = le.AppendUint32(b, s.Incarnation)
	b = le.AppendUint32(b, uint32(len(s.Links)))
	for _, id := range slices.SortedFunc(maps.Keys(s.Links), LinkID.Compare) {
		b = le.AppendUint32(b, id.GMap)
		b = le.AppendUint32(b, id.Position)
		b = le.AppendUint64(b, s.Links[id].Ver)
		solo := uint32(0)
		if s.Links[id].Solo {
			solo = 1
		}
		b = le.AppendUint32(b, solo)
		b = le.AppendUint32(b, s.Links[id].ResyncBound)
	}
	b = le.AppendUint64(b, s.Router.Version)
	b = le.AppendUint32(b, uint32(len(s.Router.Bricks)))
	for _, id := range s.Router.Bricks {
		b = append(b, id[:]...)
	}
	b = le.AppendUint32(b, uint32(len(s.Router.Table)))
	for _, i := range s.Router.Table {
		b = le.AppendUint16(b, i)
	}
	le.PutUint32(b[12:], uint32(len(b)+4))
	return le.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// parseSuper decodes one copy. It returns ErrNewer for an unknown format and ErrCorrupt for a damaged copy.
func parseSuper(b []byte) (*Super, error) {
	le := binary.LittleEndian
	if len(b) < superFixed || string(b[:8]) != superMagic {
		return nil, defect.Corrupt("super", "does not begin with %q", superMagic)
	}
	n := le.Uint32(b[12:])
	if n < superFixed+4 || int64(n) > int64(len(b)) {
		return nil, defect.Corrupt("super", "claims a length of %d bytes", n)
	}
	b = b[:n]
	if crc32.Checksum(b[:n-4], castagnoli) != le.Uint32(b[n-4:]) {
		return nil, defect.Corrupt("super", "fails its checksum")
	}
	if f := le.Uint32(b[8:]); f != superFormat {
		return nil, defect.Newer("super", int(f), superFormat)
	}
	s := &Super{
		Sequence:    le.Uint64(b[16:]),
		Identity:    Identity{Cluster: [16]byte(b[24:40]), Brick: [16]byte(b[40:56]), Server: le.Uint32(b[56:])},
		Incarnation: le.Uint32(b[60:]),
		Links:       map[LinkID]LinkVersion{},
	}
	return s, s.parseTables(b[64 : n-4])
}

// parseTables decodes what follows the fixed part.
func (s *Super) parseTables(b []byte) error {
	le := binary.LittleEndian
	take := func(n int) []byte {
		if len(b) < n {
			b = nil
			return nil
		}
		p := b[:n]
		b = b[n:]
		return p
	}
	count := func(limit int) (int, bool) {
		p := take(4)
		if p == nil || int64(le.Uint32(p)) > int64(limit) {
			return 0, false
		}
		return int(le.Uint32(p)), true
	}
	short := defect.Corrupt("super", "has tables that do not match its length")
	n, ok := count(linksMax)
	for i := 0; ok && i < n; i++ {
		p := take(linkSize)
		if p == nil {
			return short
		}
		s.Links[LinkID{GMap: le.Uint32(p), Position: le.Uint32(p[4:])}] = LinkVersion{le.Uint64(p[8:]), p[16] == 1, le.Uint32(p[20:])}
	}
	p := take(8)
	if !ok || p == nil {
		return short
	}
	s.Router.Version = le.Uint64(p)
	n, ok = count(bricksMax)
	for i := 0; ok && i < n; i++ {
		p := take(16)
		if p == nil {
			return short
		}
		s.Router.Bricks = append(s.Router.Bricks, [16]byte(p))
	}
	if !ok {
		return short
	}
	n, ok = count(placement.Buckets)
	if p = take(2 * n); !ok || p == nil && n > 0 || len(b) != 0 {
		return short
	}
	for i := range n {
		s.Router.Table = append(s.Router.Table, le.Uint16(p[2*i:]))
	}
	if err := s.check(); err != nil {
		return defect.Corrupt("super", "is inconsistent: %v", err)
	}
	return nil
}

// readSuper returns the intact copy with the highest sequence, and the number of copies that equal it. It
// fails if any copy has a newer format, even if others are readable, because a newer version of petal used
// the brick last.
func readSuper(fsys vfs.FS) (*Super, int, error) {
	f, err := fsys.Open(superName, vfs.Direct)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, &defect.Error{Kind: ErrNoBrick, Thing: "super", Why: "the superblock file does not exist",
			Advice: "check that the drive is mounted; a node creates a new brick only in an empty directory"}
	} else if err != nil {
		return nil, 0, fmt.Errorf("brick: super: %w", err)
	}
	defer f.Close()
	var best *Super
	var bestBytes []byte
	var copies [superCopies][]byte
	var bad, unread error
	for i := range copies {
		b := vfs.AlignedBuffer(superStride)
		if _, err := f.ReadAt(b, int64(i)*superStride); errors.Is(err, io.EOF) {
			bad = defect.Corrupt("super", "copy %d cannot be read: %v", i, err)
			continue
		} else if err != nil {
			unread = unreadableError{fmt.Errorf("brick: super: %w", err), HintReplace}
			continue
		}
		s, err := parseSuper(b)
		if errors.Is(err, ErrNewer) {
			return nil, 0, err
		} else if err != nil {
			bad = err
			continue
		}
		copies[i] = s.encode()
		if best == nil || s.Sequence > best.Sequence {
			best, bestBytes = s, copies[i]
		}
	}
	if best == nil {
		return nil, 0, cmp.Or(unread, bad)
	}
	good := 0
	for _, c := range copies {
		if c != nil && bytes.Equal(c, bestBytes) {
			good++
		}
	}
	return best, good, nil
}

// Peek reads the superblock of the brick in a directory, without locking or changing anything. It returns the
// same errors as Open, except ErrForeign.
func Peek(fsys vfs.FS) (*Super, error) {
	s, _, err := readSuper(fsys)
	return s, err
}

// writeSuper replaces the superblock in the four steps described above.
func writeSuper(f vfs.File, s *Super) error {
	if err := s.check(); err != nil {
		return err
	}
	b := vfs.AlignedBuffer(superStride)
	copy(b, s.encode())
	for i := range superCopies {
		if _, err := f.WriteAt(b, int64(i)*superStride); err != nil {
			return fmt.Errorf("brick: super: %w", err)
		}
		if i%2 == 1 {
			if err := f.Sync(); err != nil {
				return fmt.Errorf("brick: super: %w", err)
			}
		}
	}
	return nil
}

// checkOwner compares an identity with the expected cluster and node. A zero value matches anything.
func (id Identity) checkOwner(cluster [16]byte, node uint32) error {
	if cluster != [16]byte{} && cluster != id.Cluster {
		return &defect.Error{Kind: ErrForeign, Thing: "super", Why: fmt.Sprintf("this brick belongs to cluster %x, not to cluster %x", id.Cluster, cluster),
			Advice: "this drive came from another cluster; wipe it only if that cluster no longer needs it"}
	}
	if node != 0 && node != id.Server {
		return &defect.Error{Kind: ErrForeign, Thing: "super", Why: fmt.Sprintf("this brick belongs to node %d, not to node %d", id.Server, node),
			Advice: "this drive was moved from another node; put it back, or wipe it to use it here"}
	}
	return nil
}
