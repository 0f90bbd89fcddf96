package lun

import (
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"

	"petal/target/scsi"
)

// notingPacer records its calls. If keep is set, it releases only aborted responses.
type notingPacer struct {
	notes   []string
	keep    bool
	aborted *atomic.Bool
	answer  func()
}

func (p *notingPacer) Begin(n int) { p.notes = append(p.notes, fmt.Sprint("begin ", n)) }
func (p *notingPacer) End(n int)   { p.notes = append(p.notes, fmt.Sprint("end ", n)) }

func (p *notingPacer) Hold(n int, aborted *atomic.Bool, answer func()) {
	p.notes, p.aborted, p.answer = append(p.notes, fmt.Sprint("hold ", n)), aborted, answer
	if !p.keep {
		answer()
	}
}

func (p *notingPacer) Aborted() {
	if p.aborted.Load() {
		p.answer()
	}
}

// unreadableDisk is a disk whose reads fail.
type unreadableDisk struct{ Disk }

func (unreadableDisk) Read(_ uint64, _ int, done func([][]byte, any, error)) {
	done(nil, nil, syscall.EINVAL)
}

func TestWhatIsPaced(t *testing.T) {
	r, p := newRig(t, 512), &notingPacer{}
	r.unit.cfg.Pacer = p
	want := func(cdb, out []byte, notes ...string) {
		t.Helper()
		p.notes = nil
		if r.do(r.nexus, cdb, out); !slices.Equal(p.notes, notes) {
			t.Errorf("%v: %q, want %q", scsi.Opcode(cdb[0]), p.notes, notes)
		}
	}
	want(cdb16(scsi.OpCompareAndWrite, 0, 0, 1), make([]byte, 1024))
	want(cdb16(scsi.OpSyncCache16, 0, 0, 0), nil)
	want(cdb16(scsi.OpWrite16, 0, 0, 2), fill(1024, 1), "begin 1024", "end 1024", "hold 1024")
	want(cdb16(scsi.OpRead16, 0, 0, 8), nil, "begin 4096", "end 4096", "hold 4096")
	want(cdb16(scsi.OpWriteSame16, 0, 0, 4096), fill(512, 1), "hold 2097152")
	want(cdb16(scsi.OpWriteSame16, 0, 0, 4096), make([]byte, 512), "hold 0")
	want(cdb16(scsi.OpVerify16, 0, 0, 8), nil, "hold 4096")
	r.unit.disk = unreadableDisk{r.disk}
	want(cdb16(scsi.OpRead16, 0, 0, 8), nil, "begin 4096", "end 4096")
}

// TestAbortOfHeldAnswer checks that a reset or a preemption does not wait for a rate limit.
func TestAbortOfHeldAnswer(t *testing.T) {
	r := newRig(t, 512)
	r.unit.cfg.Pacer = &notingPacer{keep: true}
	ended := false
	c := &Command{CDB: cdb16(scsi.OpRead16, 0, 0, 8), ExpectedIn: 4096, Done: func(*Command) { ended = true }}
	r.nexus.Begin(c)
	if r.nexus.Run(c); ended {
		t.Fatal("the answer is not held")
	}
	if r.nexus.Abort(c); !ended {
		t.Fatal("the answer is held after its abort")
	}
	r.nexus.Finish(c)
}
