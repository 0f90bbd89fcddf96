package history

import (
	"bytes"
	"errors"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"petal/tools/testenv"
)

// midnight is the start of an interval of every range.
var midnight = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

// rig is a store with a clock, a log and a file system that the test controls.
type rig struct {
	*Store
	t    testing.TB
	dir  string
	now  time.Time
	full error
	said bytes.Buffer
}

func newRig(t testing.TB) *rig {
	r := &rig{t: t, dir: t.TempDir(), now: midnight}
	r.restart()
	return r
}

// restart opens the store again without saving it, as after a crash.
func (r *rig) restart() {
	r.Store = Open(r.dir, func() error { return r.full }, slog.New(slog.NewTextHandler(&r.said, nil)))
}

// only leaves out the other ranges, which saves the time for their files.
func (r *rig) only(keep Range) {
	r.tiers = slices.DeleteFunc(r.tiers, func(t *tier) bool { return t.Range != keep })
}

// run lets time pass in samples of the given length, during which series 1 has iops reads a second.
func (r *rig) run(total, each time.Duration, iops float64) (err error) {
	for range total / each {
		r.now = r.now.Add(each)
		r.Add(r.now, each, map[Key]Values{1: {Read: Flow{Commands: iops * each.Seconds()}, Used: uint64(r.now.Unix()), Size: 1 << 62}})
		err = r.Save(false)
	}
	return err
}

// rates returns the IOPS of series 1 in the intervals that have a frame, up to the last sample.
func (r *rig) rates(of Range) (out []float64) {
	r.t.Helper()
	all, err := r.Read(of, r.now.Add(-time.Second), 1)
	if err != nil {
		r.t.Fatal(err)
	}
	for _, x := range all {
		out = append(out, math.Round(x.Values[1].Read.Commands/x.Seconds))
	}
	return out
}

func (r *rig) expect(of Range, want ...float64) {
	r.t.Helper()
	if got := r.rates(of); !slices.Equal(got, want) {
		r.t.Errorf("%s: %v, want %v", of.Name, got, want)
	}
}

func (r *rig) usage() (files int, size int64) {
	filepath.WalkDir(r.dir, func(_ string, e fs.DirEntry, _ error) error {
		if info, _ := e.Info(); !e.IsDir() {
			files, size = files+1, size+info.Size()
		}
		return nil
	})
	return files, size
}

func TestMeansAndGaps(t *testing.T) {
	r := newRig(t)
	r.run(40*time.Second, 40*time.Second, 300)
	r.run(40*time.Second, 40*time.Second, 600) // half of this sample lies in the second minute
	r.now = midnight.Add(20 * time.Minute)
	r.run(time.Minute, 10*time.Second, 0)
	r.Add(r.now.Add(time.Hour), time.Hour, map[Key]Values{1: {Read: Flow{Commands: 1e9}}}) // the process was stopped
	r.expect(Hour, 400, 600, 0)
	r.expect(Day, 450, 0)
	r.expect(Year, 257) // 36,000 reads in 140 s
	if all, _ := r.Read(Year, r.now, 1, 2); all[0].Values[1].Used != uint64(r.now.Unix()) || all[0].Values[1].Size != 1<<62 || len(all[0].Values) != 1 {
		t.Errorf("%+v", all)
	}
}

func TestRestartAndCrash(t *testing.T) {
	r := newRig(t)
	r.run(2*time.Minute, time.Minute, 100)
	if err := r.Save(true); err != nil {
		t.Fatal(err)
	}
	r.restart()
	r.run(checkpointEvery, time.Minute, 800)
	r.run(time.Minute, time.Minute, 5000) // after the checkpoint
	r.restart()
	r.expect(Hour, 100, 100, 800, 800, 800, 800, 800, 5000)
	r.expect(Year, 600)
}

// TestWrongClock uses the range Hour for all ranges, because they differ only in their numbers.
func TestWrongClock(t *testing.T) {
	testenv.CI(t)
	const century = 100 * 365 * 24 * time.Hour
	for name, disturb := range map[string]func(*rig){
		"ahead":  func(r *rig) { r.now = r.now.Add(century); r.run(3*time.Minute, time.Minute, 1) },
		"behind": func(r *rig) { r.now = time.Unix(3600, 0); r.run(3*time.Minute, time.Minute, 1) },
		"ahead, with a restart": func(r *rig) {
			r.now = r.now.Add(century)
			r.restart()
			r.only(Hour)
			r.run(3*time.Minute, time.Minute, 1)
		},
		"jumping": func(r *rig) {
			for range 2 * Hour.Intervals {
				r.now = r.now.Add(1000 * time.Hour)
				r.run(time.Second, time.Second, 1)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.only(Hour)
			r.run(80*time.Minute, time.Minute, 7)
			right := r.now
			disturb(r)
			r.now = right.Add(3 * time.Minute)
			r.expect(Hour, slices.Repeat([]float64{7}, 57)...)
			r.run(time.Hour, time.Minute, 9)
			r.expect(Hour, slices.Repeat([]float64{9}, 60)...)
			if files, _ := r.usage(); files > Hour.Intervals+spareFrames {
				t.Errorf("%d files", files)
			}
		})
	}
}

func TestSeriesComeAndGo(t *testing.T) {
	r := newRig(t)
	for i := range Key(3) {
		sample := map[Key]Values{1: {Read: Flow{Commands: 50}}}
		for k := range Key(MaxSeries + 100) {
			sample[(i+1)<<32+k] = Values{Errors: 1}
		}
		r.now = r.now.Add(10 * time.Second)
		r.Add(r.now, 10*time.Second, sample)
	}
	r.Save(true)
	r.restart()
	r.expect(Year, 5)
	if _, size := r.usage(); size != int64(len(Ranges)*(headerSize+MaxSeries*rowSize)) {
		t.Errorf("%d bytes", size)
	}
	if all, _ := r.Read(Year, r.now, 2<<32, 3<<32+777); len(all[0].Values) != 1 || all[0].Values[3<<32+777].Errors != 1 {
		t.Errorf("%+v", all)
	}
}

func TestNoRoom(t *testing.T) {
	r := newRig(t)
	r.full = syscall.ENOSPC
	if err := r.run(30*time.Minute, time.Minute, 3); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("Save: %v", err)
	}
	if files, _ := r.usage(); files > 0 || len(r.rates(Hour)) != maxUnsaved {
		t.Errorf("%d files; in memory: %v", files, r.rates(Hour))
	}
	r.full = nil
	if err := r.Save(false); err != nil {
		t.Fatal(err)
	}
	r.restart()
	r.expect(Day, 3, 3)
}

// TestDamage changes each byte of a file in turn, and cuts the file at each byte.
func TestDamage(t *testing.T) {
	r := newRig(t)
	r.run(3*time.Minute, time.Minute, 4)
	path := r.tiers[0].path(Hour.slotAt(midnight))
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for i := range good {
		flipped := slices.Clone(good)
		flipped[i] ^= 0x10
		for _, contents := range [][]byte{flipped, good[:i]} {
			os.WriteFile(path, contents, 0o600)
			r.said.Reset()
			r.restart()
			if all, err := r.Read(Hour, r.now, 1); len(all) != 2 || err == nil || strings.Count(r.said.String(), path) != 1 {
				t.Fatalf("byte %d: %d intervals, %v; log: %s", i, len(all), err, &r.said)
			}
		}
	}
	r.now = midnight
	r.run(time.Minute, time.Minute, 6) // a damaged frame is replaced
	r.expect(Hour, 6)
}

// TestFormat checks that the stored format does not change.
func TestFormat(t *testing.T) {
	f := &frame{header{2, 3, 4, 5, 1}, map[Key]Values{6: {Flow{7, 8, 9}, Flow{10, 11, 12}, 13, 14, 15}}}
	stored, err := os.ReadFile("testdata/version1")
	if err != nil {
		t.Fatal(err)
	}
	got, err := readFrame(bytes.NewReader(stored), 2)
	if err != nil || got.header != f.header || got.values[6] != f.values[6] || !bytes.Equal(f.encode(), stored) {
		t.Errorf("%+v, %v; encoded: %x", got, err, f.encode())
	}
}

// FuzzFrame gives the fuzzer correct checksums, so that it reaches the checks behind them.
func FuzzFrame(f *testing.F) {
	f.Add((&frame{header{covered: 1}, map[Key]Values{1: {Errors: 2}, 5: {Size: 3}}}).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		for from, size := 0, headerSize; from+size <= len(b); from, size = from+size, rowSize {
			seal(b[:from+size-4], from)
		}
		findRows(bytes.NewReader(b), 0, []Key{0, 5})
		if got, err := readFrame(bytes.NewReader(b), 0); err == nil {
			if _, err := readFrame(bytes.NewReader(got.encode()), 0); err != nil {
				t.Error(err)
			}
		}
	})
}
