package brick

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pebblefs "github.com/cockroachdb/pebble/v2/vfs"

	"petal/cluster/slab"
	"petal/journal/vfs"
	"petal/placement"
	"petal/tools/testenv"
)

// countingState is a StateSource whose state at index i is the first i*step bytes of a sequence.
type countingState struct {
	step    int
	index   uint64
	lagging error
}

func (s *countingState) bytes(from, to uint64) []byte {
	out := []byte{}
	for i := from; i < to; i++ {
		out = append(out, bytes.Repeat([]byte{byte(i + 1)}, s.step)...)
	}
	return out
}

func (s *countingState) Index() uint64 { return s.index }

func (s *countingState) Whole() ([]byte, uint64, error) { return s.bytes(0, s.Index()), s.Index(), nil }

func (s *countingState) Changes(after uint64) ([]byte, uint64) {
	return s.bytes(after, s.Index()), s.Index()
}

func (s *countingState) Lagging(why error) { s.lagging = why }

// stateRig is a Manual brick in memory that keeps a copy of a countingState.
type stateRig struct {
	t      *testing.T
	b      *Brick
	mem    *vfs.Memory
	fault  *vfs.Fault
	source *countingState
	now    time.Time
}

func newStateRig(t *testing.T, step int) *stateRig {
	g := &stateRig{t: t, mem: vfs.NewMemory(1 << 30), source: &countingState{step: step, index: 1}, now: time.Unix(1, 0)}
	g.fault = vfs.NewFault(g.mem, vfs.Plan{}, 1)
	g.b = openNew(t, Options{FS: g.fault, MapFS: pebblefs.NewMem(), Pool: slab.New(1 << 20), JournalBytes: 4 << 20, SegmentBytes: 512 << 10,
		Manual: true, Now: func() time.Time { return g.now }})
	t.Cleanup(g.b.Kill)
	if err := g.b.KeepState(g.source); err != nil {
		t.Fatal(err)
	}
	return g
}

// advance changes the state, and journals a record that depends on the change.
func (g *stateRig) advance(by uint64) (err error) {
	g.source.index += by
	err = errors.New("the record is not written")
	g.b.Touch(func(e error) { err = e })
	for g.b.Step() {
	}
	return err
}

// read returns the copy that a file system holds, after checking its contents.
func (g *stateRig) read(fsys vfs.FS) StateCopy {
	g.t.Helper()
	c, err := ReadState(fsys, testID.Brick)
	if got := bytes.Join(append([][]byte{c.Whole}, c.Changes...), nil); err != nil || !bytes.Equal(got, g.source.bytes(0, c.Index)) {
		g.t.Fatalf("the copy with index %d is wrong (%d bytes, error %v)", c.Index, len(got), err)
	}
	return c
}

// TestStateCopySurvivesCrashes checks that any crash leaves a correct copy, which is current if a record may
// have been written.
func TestStateCopySurvivesCrashes(t *testing.T) {
	g := newStateRig(t, 30<<10) // a file is full after a few changes
	seed, files := uint64(0), map[int]int{}
	g.fault.OnOp = func(op vfs.Op) error {
		want := g.source.index - 1
		if op.Kind == vfs.OpWrite && strings.HasPrefix(op.Name, "journal/") {
			want++
		}
		seed++
		if c := g.read(g.mem.Crash(seed)); c.Index < want {
			t.Fatalf("before %+v the copy has index %d, want %d", op, c.Index, want)
		}
		return nil
	}
	for range 12 {
		if err := g.advance(1); err != nil {
			t.Fatal(err)
		}
		files[g.read(g.mem).file]++
	}
	if len(files) != 2 {
		t.Errorf("the files were used %v times, want both", files)
	}
}

// TestStateCopyIgnoresTornRecords checks that a record torn at any sector is ignored and the earlier ones are
// used.
func TestStateCopyIgnoresTornRecords(t *testing.T) {
	whole := stateRecord{kind: stateWhole, index: 1, data: []byte("whole")}
	changes := stateRecord{kind: stateChanges, after: 1, index: 2, data: bytes.Repeat([]byte{7}, 8<<10-stateHeader)}
	for lost := 0; lost < int(changes.size()); lost += vfs.SectorSize {
		file := append(whole.encode(testID.Brick), changes.encode(testID.Brick)...)
		clear(file[int(whole.size())+lost:][:vfs.SectorSize])
		var c StateCopy
		if c.add(0, parseStateRecords(testID.Brick, file)); c.Index != 1 || c.Reached != 1 || len(c.Changes) > 0 {
			t.Errorf("without the sector at %d: index %d, reached %d", lost, c.Index, c.Reached)
		}
	}
}

// TestStateCopyShowsDamage checks that damage in the middle of the copy is not mistaken for its end.
func TestStateCopyShowsDamage(t *testing.T) {
	g := newStateRig(t, 100)
	for range 3 {
		if err := g.advance(1); err != nil {
			t.Fatal(err)
		}
	}
	if err := g.mem.Damage(stateNames[g.read(g.mem).file], 2*vfs.BlockSize+stateHeader, func(p []byte) { p[0]++ }, 1); err != nil {
		t.Fatal(err)
	}
	if c := g.read(g.mem); c.Index != 2 || c.Reached != 4 {
		t.Errorf("index %d, reached %d, want 2 and 4", c.Index, c.Reached)
	}
}

// TestStateCopyOnFullFileSystem checks that the copy stays current within its allocated space. Beyond that,
// the journal keeps working, and the copy reports that it lags and catches up when there is room.
func TestStateCopyOnFullFileSystem(t *testing.T) {
	g := newStateRig(t, 1000)
	full := true
	g.fault.OnOp = func(op vfs.Op) error {
		if full && op.Kind == vfs.OpAllocate {
			return syscall.ENOSPC
		}
		return nil
	}
	step := func(by, wantIndex uint64, wantLagging bool) {
		t.Helper()
		if err := g.advance(by); err != nil {
			t.Fatal(err)
		}
		if c := g.read(g.mem); c.Index != wantIndex || c.Reached != g.source.index ||
			(g.source.lagging != nil) != wantLagging || g.b.StateCopyStale() != wantLagging {
			t.Fatalf("index %d, reached %d, lagging: %v; want index %d", c.Index, c.Reached, g.source.lagging, wantIndex)
		}
	}
	for i := range uint64(80) {
		step(1, i+2, false)
	}
	step(500, 81, true)
	full, g.now = false, g.now.Add(stateRetry)
	step(0, 581, false)
}

// TestStateCopyErrorFailsBrick checks that a failed write of the copy fails the brick before the record is
// written.
func TestStateCopyErrorFailsBrick(t *testing.T) {
	g := newStateRig(t, 100)
	g.fault.OnOp = func(op vfs.Op) error {
		if strings.HasPrefix(op.Name, "state.") {
			return syscall.EIO
		}
		return nil
	}
	if err := g.advance(1); !errors.Is(err, syscall.EIO) || g.b.Failed() == nil {
		t.Errorf("the record ends with %v, the brick has failed: %v", err, g.b.Failed())
	}
}

func TestSurvey(t *testing.T) {
	o, rng := realOptions(t), rand.New(rand.NewPCG(1, 1))
	o.DestageAge = time.Hour
	b := openNew(t, o)
	for _, k := range []placement.Key{
		{Family: 2, Node: 1, Chunk: 3}, {Family: 2, Node: 4, Chunk: 9}, {Family: 2, Node: 4, Chunk: 1}, {Family: 5, Node: 1, Chunk: 7},
	} {
		write(t, b, record(b, rng, k, 1, Write))
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	b = reopen(t, o)
	write(t, b, record(b, rng, placement.Key{Family: 5, Node: 6, Chunk: 2}, 1, Write)) // stays in the journal
	marked := make(chan error, 1)
	note := Mark{Key: placement.Key{Family: placement.Family(5).Seals(), Node: 6, Chunk: 2}, Mask: 1}
	b.AddMarks(LinkID{GMap: 1}, placement.Members(0).With(1), []Mark{note}, 1, func(err error) { marked <- err })
	if err := <-marked; err != nil {
		t.Fatal(err)
	}
	kill(b)
	last := map[string]placement.Chunk{}
	err := Survey(o, func(placement.Family) bool { return false }, func(k placement.Key) {
		node := fmt.Sprint(k.Family, "/", k.Node)
		last[node] = max(last[node], k.Chunk)
	})
	if got, want := fmt.Sprint(last), "map[2/4:9 5/1:7 5/6:2]"; err != nil || got != want {
		t.Errorf("got %s, error %v; want %s", got, err, want)
	}
}

func FuzzStateRecords(f *testing.F) {
	f.Add((&stateRecord{kind: stateWhole, index: 1, data: []byte("whole")}).encode(testID.Brick))
	f.Fuzz(func(t *testing.T, file []byte) {
		var c StateCopy
		if c.add(0, parseStateRecords(testID.Brick, file)); c.Reached < c.Index || len(c.Whole) > len(file) {
			t.Errorf("index %d, reached %d, %d bytes", c.Index, c.Reached, len(c.Whole))
		}
	})
}

// gatedState is a countingState whose Whole announces itself, and waits to be released.
type gatedState struct {
	*countingState
	encoding, release chan struct{}
}

func (s gatedState) Whole() ([]byte, uint64, error) {
	data, index, err := s.countingState.Whole()
	s.encoding <- struct{}{}
	<-s.release
	return data, index, err
}

// TestLargeStateIsWrittenAhead checks that the journal does not wait while a large state is encoded, and that the
// copy is current before, during and after the switch to the other file.
func TestLargeStateIsWrittenAhead(t *testing.T) {
	defer func(was int64) { stateAhead = was }(stateAhead)
	stateAhead = 1
	g := newStateRig(t, 100)
	c, gate := g.b.stateCopy.Load(), gatedState{g.source, make(chan struct{}), make(chan struct{})}
	c.source = gate
	advance := func() StateCopy {
		t.Helper()
		err := g.advance(1)
		read := g.read(g.mem.Crash(g.source.index))
		if err != nil || read.Index != g.source.index {
			t.Fatalf("the copy has index %d, want %d: %v", read.Index, g.source.index, err)
		}
		return read
	}
	for range 3 { // both files are used, and one of them again
		file := c.file
		for c.ahead == nil {
			if c.end+vfs.BlockSize >= c.sizes[file] {
				t.Fatal("the file is full, and the next one is not being written")
			}
			advance()
		}
		<-gate.encoding
		began := g.source.index
		advance()
		gate.release <- struct{}{}
		c.ahead <- <-c.ahead
		for c.file == file {
			advance()
		}
		if read := advance(); !bytes.Equal(read.Whole, g.source.bytes(0, began)) {
			t.Fatalf("the whole state has %d bytes, and is not the one of index %d", len(read.Whole), began)
		}
	}
}

// askedSource is a state that consists of its index. It records the last index whose state was encoded.
type askedSource struct{ index, encoded atomic.Uint64 }

func (s *askedSource) Index() uint64                   { return s.index.Load() }
func (s *askedSource) Changes(uint64) ([]byte, uint64) { return nil, 0 }
func (s *askedSource) Lagging(error)                   {}

func (s *askedSource) Whole() ([]byte, uint64, error) {
	s.encoded.Store(s.Index())
	return []byte("state"), s.Index(), nil
}

// TestCloseUpdatesStateCopy checks that Close stores a state for which no marker was written.
func TestCloseUpdatesStateCopy(t *testing.T) {
	testenv.PastLoss(t)
	b, s := openNew(t, realOptions(t)), new(askedSource)
	s.index.Store(1)
	if err := b.KeepState(s); err != nil {
		t.Fatal(err)
	}
	s.index.Store(2)
	if err := b.Close(); err != nil || s.encoded.Load() != 2 {
		t.Errorf("the copy has state %d, want 2: %v", s.encoded.Load(), err)
	}
}
