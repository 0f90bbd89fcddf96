package operator

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// Every disk has diskBlocks blocks of BlockSize bytes. They form chunks of chunkBlocks.
const (
	BlockSize   = 4096
	chunkBlocks = 16
	diskBlocks  = 32 * chunkBlocks
)

// spacing places the chunks that hosts use on their disks. Its value is the number of unused chunks after each.
type spacing int

// spread gives each chunk a MiB, and so most of them a link, of its own.
const spread spacing = 15

// offset returns the position of a block in bytes. That of diskBlocks is the size of a disk.
func (unused spacing) offset(block int) int {
	return (block + block/chunkBlocks*chunkBlocks*int(unused)) * BlockSize
}

// ErrMedium is the error of a read that has ended with MEDIUM ERROR.
var ErrMedium = errors.New("medium error")

// Hosts reads and writes disks through any node that serves them. Offsets and lengths are in bytes. The
// callbacks may run on any goroutine, and may run before the method returns.
type Hosts interface {
	Read(disk string, off, n int, done func([]byte, error))
	Write(disk string, off int, data []byte, done func(error))
}

// version identifies the data that one write has put into one block. Every written block gets a new version.
// Version 0 stands for data that no write of the test has produced.
type version uint64

// fill writes the content of a version into a block. The content includes a hash of the version, because the parity of
// some blocks could otherwise be mistaken for another version.
func (v version) fill(block []byte) {
	hash := rand.NewPCG(uint64(v), 1).Uint64()
	for i := 0; i < BlockSize; i += 16 {
		binary.LittleEndian.PutUint64(block[i:], hash+uint64(i))
		binary.LittleEndian.PutUint64(block[i+8:], uint64(v))
	}
}

func versionOf(block []byte) version {
	var want [BlockSize]byte
	v := version(binary.LittleEndian.Uint64(block[8:]))
	if v.fill(want[:]); !bytes.Equal(block[:BlockSize], want[:]) {
		return 0
	}
	return v
}

// content lists the versions that a block may have. These are the version of the last acknowledged write, and
// the versions of later writes that failed but may still have taken effect. A content slice is never modified
// in place, because the images of snapshots share it.
type content []version

// image is what a disk or a snapshot should hold.
type image struct {
	name   string // DISK or DISK@SNAPSHOT
	scheme string // at the time of the failures
	blocks [diskBlocks]content
	busy   [diskBlocks / chunkBlocks]bool // a command for the chunk is in flight

	bypassed bool // after `petal cluster recover`, the status has reported that the disk may lack its last writes
}

// copyAs returns an image with the same contents and another name.
func (x *image) copyAs(name string) *image {
	return &image{name: name, scheme: x.scheme, blocks: x.blocks, bypassed: x.bypassed}
}

// misread is a block that a host could not read, or read with wrong content.
type misread struct {
	image *image
	block int
	want  content
	got   version
	err   error
	asked bool // the operator had asked for older data or zeros
}

func (m misread) String() string {
	got := fmt.Sprint("version ", m.got)
	if m.err != nil {
		got = m.err.Error()
	}
	return fmt.Sprintf("block %d of %s (%s) should have version %d, but a host gets %s", m.block, m.image.name, m.image.scheme, m.want, got)
}

// load writes and reads disks, and remembers what they should hold. It is safe for concurrent use.
type load struct {
	spacing
	hosts Hosts
	now   func() time.Duration

	mu       sync.Mutex
	rng      *rand.Rand
	disks    []*image
	last     version
	former   map[version]content // what the block held when each version was written
	paused   bool
	inFlight int
	asked    bool // see misread
	misreads []misread

	acknowledged time.Duration // when the last write succeeded
}

func (l *load) locked(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// tick begins one command at a random place, unless the load is paused. A command may fail, because the cluster may
// be out of service.
func (l *load) tick() {
	l.mu.Lock()
	d, block, n, write := pick(l.rng, l.disks...), l.rng.IntN(diskBlocks), 1, l.rng.IntN(3) > 0
	if l.rng.IntN(8) == 0 {
		block, n = block-block%chunkBlocks, chunkBlocks
	}
	chunk := block / chunkBlocks
	if l.paused || d.busy[chunk] {
		l.mu.Unlock()
		return
	}
	d.busy[chunk] = true
	l.inFlight++
	l.mu.Unlock()
	end := func(error) {
		l.locked(func() { d.busy[chunk], l.inFlight = false, l.inFlight-1 })
	}
	if write {
		l.write(d, block, n, end)
		return
	}
	l.read(d, block, n, func(wrong []misread, err error) {
		l.locked(func() { l.misreads = append(l.misreads, wrong...) })
		end(err)
	})
}

// write writes new versions to n blocks.
func (l *load) write(d *image, block, n int, done func(error)) {
	data, first := make([]byte, n*BlockSize), version(0)
	l.locked(func() {
		first, l.last = l.last+1, l.last+version(n)
		for i := range n {
			l.former[first+version(i)] = d.blocks[block+i]
		}
	})
	for i := range n {
		(first + version(i)).fill(data[i*BlockSize:])
	}
	l.hosts.Write(d.name, l.offset(block), data, func(err error) {
		l.locked(func() {
			for i := range n {
				if err == nil {
					d.blocks[block+i], l.acknowledged = nil, l.now()
				}
				d.blocks[block+i] = append(slices.Clip(d.blocks[block+i]), first+version(i))
			}
		})
		done(err)
	})
}

// replaced reports whether a block had the version old before it got the content c, and still had it after the write of version since.
func (l *load) replaced(c content, old, since version) bool {
	return slices.ContainsFunc(c, func(v version) bool {
		var former content
		l.locked(func() { former = l.former[v] })
		return v > since && (slices.Contains(former, old) || l.replaced(former, old, since))
	})
}

// read reads n blocks of a disk, and calls done with the blocks that differ from the image.
func (l *load) read(want *image, block, n int, done func([]misread, error)) {
	l.hosts.Read(want.name, l.offset(block), n*BlockSize, func(data []byte, err error) {
		var wrong []misread
		l.locked(func() {
			for i := 0; i < n && err == nil; i++ {
				if got := versionOf(data[i*BlockSize:]); !slices.Contains(want.blocks[block+i], got) {
					wrong = append(wrong, misread{image: want, block: block + i, want: want.blocks[block+i], got: got, asked: l.asked})
				}
			}
		})
		done(wrong, err)
	})
}
