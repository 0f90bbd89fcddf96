package cluster

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/grant"
	"petal/cluster/phrase"
	"petal/cluster/slab"
	"petal/cluster/volume/volumetest"
	"petal/journal/vfs"
	"petal/tools/testenv"
)

// damageTable lists every kind of file that a node keeps. After any damage to a file of a stopped node, every
// acknowledged write must read back correctly or return an error, or the node must refuse to start. The node
// must never hang, and must name the file and a remedy. The fields add the expectations for each kind.
var damageTable = []struct {
	files string // pattern
	as    string // another name that an error may use, because changed content can make the file look like another node's
	older string // the name that an error uses for a copy from an earlier run of the node
	// harmless means that the node does not need the content, and the brick check finds nothing.
	harmless bool
	// told means that data is served and the log names the file.
	told bool
	// younger, if set, is the reason why a copy of the file from the last run or the stop before it may go
	// undetected, so that later writes are lost.
	younger string
}{
	{files: "brick/super", as: "super", older: "the bricks of node n1"},
	{files: "brick/data/*", as: "data"},
	{files: "brick/journal/*", as: "journal", younger: "until the map has been flushed, every half minute, nothing else records the end of the journal"},
	{files: "brick/map/*.sst", as: "map"},
	{files: "brick/map/MANIFEST-*", as: "map"},
	{files: "brick/map/OPTIONS-*"},
	{files: "brick/map/marker.*", as: "map"},
	{files: "brick/map/*.log", harmless: true}, // the journal is the map's log
	{files: "brick/map/LOCK", harmless: true},
	{files: "brick/lock", harmless: true},
	{files: "brick/ballast", harmless: true},
	{files: "brick/state.*", harmless: true},          // each start rewrites the copy of the cluster state
	{files: "node/server.json", as: "certificate in"}, // one changed letter names another cluster than the certificate does
	{files: "node/seal.key", told: true},
	{files: "node/meta/snapshot"},
	{files: "node/meta/raft/*", as: "meta/raft"},
	{files: "node/meta/lock", harmless: true},
	{files: "node/leased", harmless: true},
	{files: "node/bricks.json", harmless: true},
	{files: "node/tls/*", as: "certificate in"},
}

// damageRig holds the files of a node at several points in time.
type damageRig struct {
	left map[string]map[string][]byte // when -> file -> content
	want map[int][]byte               // block -> content
}

const (
	damageSize  = 1 << 20
	damageBlock = 4096
)

func damageOptions(l net.Listener, dir string, log *bytes.Buffer) Options {
	return Options{Dir: filepath.Join(dir, "node"), Name: "n1", CacheBytes: 1 << 20, MemoryBytes: 32 << 20, Times: longTimes(),
		Listener: l, Log: slog.New(slog.NewTextHandler(log, nil)),
		Bricks: []BrickOptions{{Path: filepath.Join(dir, "brick"), Journal: 8 << 20, Capacity: 64 << 20}},
		brick:  func(o *brick.Options) { o.SegmentBytes, o.DestageAge = 1<<20, time.Hour }}
}

// initIn creates a cluster with damageOptions. It closes the listener, or the first start would wait for a twin to answer there.
func initIn(t *testing.T, dir string) {
	t.Helper()
	l := listen(t, 0)
	defer l.Close()
	if err := Init(t.Context(), damageOptions(l, dir, new(bytes.Buffer)), "test"); err != nil {
		t.Fatal(err)
	}
}

// newDamageRig runs a node three times. It records the files after the second stop, during the third run, and
// after that run is killed or stopped.
func newDamageRig(t *testing.T) *damageRig {
	r := &damageRig{left: map[string]map[string][]byte{}, want: map[int][]byte{}}
	dir := t.TempDir()
	initIn(t, dir)
	var n *Node
	open := func() {
		var err error
		if n, err = Open(damageOptions(listen(t, 0), dir, new(bytes.Buffer))); err != nil {
			t.Fatal(err)
		}
	}
	write := func(tag uint64, every, count int) {
		v, err := n.Volume(n.State().Disk("data").ID)
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < damageSize/damageBlock; i += every {
			data := volumetest.Pattern(tag+uint64(i), count*damageBlock)
			writeAt(t, v, uint64(i)*damageBlock, data)
			for k := range count {
				r.want[i+k] = data[k*damageBlock:][:damageBlock]
			}
		}
	}
	open()
	testDisk(t, n, "data", damageSize)
	if err := n.Targets.SetCHAP(t.Context(), "", grant.Account{User: "u", Secret: "a secret of 12"}); err != nil {
		t.Fatal(err)
	}
	write(1000, 16, 16)
	write(2000, 8, 1)
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.left["before"] = readTree(t, dir)
	open()
	write(3000, 8, 1)
	r.left["younger"] = readTree(t, dir)
	write(4000, 32, 16) // the journal only refers to the extents of whole chunks
	write(5000, 8, 1)
	testDisk(t, n, "late", damageSize)
	n.awaitVouched()
	r.left["killed"] = readTree(t, dir)
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.left["stopped"] = readTree(t, dir)
	return r
}

// awaitVouched waits until the brick and the raft log have recorded that their last records are durable.
func (n *Node) awaitVouched() {
	look := time.NewTicker(time.Millisecond)
	defer look.Stop()
	for !n.storage.Load().bricks[0].MarkerWritten() || !n.group.LogConfirmed() {
		<-look.C
	}
}

func readTree(t *testing.T, dir string) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	err := filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			rel, _ := filepath.Rel(dir, name)
			files[rel], err = os.ReadFile(name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func writeTree(t *testing.T, dir string, files map[string][]byte) {
	t.Helper()
	for name, content := range files {
		name = filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, bytes.TrimRight(content, "\x00"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(name, int64(len(content))); err != nil { // with holes
			t.Fatal(err)
		}
	}
}

// damages maps each kind of damage to the resulting content of a file, which is nil if the file is deleted.
func (r *damageRig) damages(when, name string) map[string][]byte {
	content := r.left[when][name]
	used := len(bytes.TrimRight(content, "\x00"))
	all := map[string][]byte{"deleted": nil, "emptied": {}}
	for _, at := range []int{used / 7, used / 2, used * 4 / 5, used - 3} {
		if at >= 0 && at < len(content) {
			b := bytes.Clone(content)
			b[at] ^= 0x10
			all[fmt.Sprintf("byte %d changed", at)] = b
		}
	}
	if used > 1 {
		all["cut in the middle"] = content[:used/2]
	}
	if dir := path.Dir(name); strings.Contains(dir, "/") {
		all["directory deleted"] = nil
	}
	for _, copied := range []string{"before", "younger"} {
		if old, ok := r.left[copied][name]; ok && !bytes.Equal(old, content) {
			all["copy: "+copied] = old
		}
	}
	return all
}

// remains returns the files of a point in time, with one of them damaged.
func (r *damageRig) remains(when, name, what string, content []byte) map[string][]byte {
	files := map[string][]byte{}
	for n, c := range r.left[when] {
		switch {
		case what == "directory deleted" && strings.HasPrefix(n, path.Dir(name)+"/"):
		case n != name:
			files[n] = c
		case content != nil:
			files[n] = content
		}
	}
	return files
}

func TestDamagedFiles(t *testing.T) {
	testenv.PastLoss(t)
	testenv.CI(t)
	r := newDamageRig(t)
	for _, when := range []string{"killed", "stopped"} {
		gone := map[string]bool{} // directories
		for name := range r.left[when] {
			row := -1
			for i := range damageTable {
				if ok, _ := path.Match(damageTable[i].files, name); ok {
					row = i
				}
			}
			if row < 0 {
				t.Errorf("%s is missing from damageTable", name)
				continue
			}
			if when == "stopped" && strings.HasPrefix(name, "node/") && !strings.HasPrefix(name, "node/meta/raft") {
				continue // a stop does not change these files
			}
			for what, content := range r.damages(when, name) {
				if what == "directory deleted" {
					if gone[path.Dir(name)] {
						continue
					}
					gone[path.Dir(name)] = true
				}
				t.Run(fmt.Sprintf("%s/%s/%s", when, strings.ReplaceAll(name, "/", "."), what), func(t *testing.T) {
					t.Parallel()
					dir := t.TempDir()
					writeTree(t, dir, r.remains(when, name, what, content))
					if what == "deleted" {
						os.MkdirAll(filepath.Join(dir, path.Dir(name)), 0o700)
					}
					r.judge(t, dir, name, what, row)
				})
			}
		}
	}
}

// judge starts a node on the damaged files and checks the outcome.
func (r *damageRig) judge(t *testing.T, dir, name, what string, row int) {
	kind := damageTable[row]
	found, checkErr := checkBrick(dir)
	var log bytes.Buffer
	names := func(text string) bool {
		return strings.Contains(text, path.Base(name)) || kind.as != "" && strings.Contains(text, kind.as) ||
			kind.older != "" && what == "copy: before" && strings.Contains(text, kind.older) ||
			what == "directory deleted" && strings.Contains(text, path.Base(path.Dir(name)))
	}
	// The copies of the node run on another address. If one of them got the recorded address and port, the others would refuse to start.
	n, err := openWhole(damageOptions(listen(t, 1), dir, &log))
	if err != nil {
		t.Logf("refused: %v\nhint: %s", err, phrase.HintOf(err))
		if kind.harmless && what != "directory deleted" || !names(err.Error()+phrase.HintOf(err)) || phrase.HintOf(err) == "" {
			t.Errorf("refused: %v (hint %q)", err, phrase.HintOf(err))
		}
		// an old copy may be consistent in itself
		if strings.HasPrefix(name, "brick/") && len(found) == 0 && checkErr == nil && what != "copy: before" {
			t.Error("the check finds nothing wrong with a brick that can't be opened")
		}
		return
	}
	defer n.Close(context.Background())
	wrong, bad := r.compare(t, n)
	t.Logf("opened: %d blocks answer errors, %d are old; the check: %v, %v", bad, wrong, found, checkErr)
	passes := kind.younger != "" && (what == "copy: younger" || what == "copy: before" && strings.Contains(t.Name(), "/killed/"))
	switch {
	case wrong > 0 && !passes:
		t.Errorf("%d blocks, or the cluster state, have reverted to older content", wrong)
	case bad > 0 && len(found) == 0:
		t.Errorf("the check finds nothing wrong with a brick of which %d blocks can't be read", bad)
	case bad == 0 && kind.harmless && (len(found) > 0 || checkErr != nil):
		t.Errorf("the check finds %v, %v", found, checkErr)
	case kind.told && !names(log.String()):
		t.Errorf("the log does not name the file:\n%s", &log)
	}
}

// compare reads every block, and counts those with wrong content and those that return errors.
func (r *damageRig) compare(t *testing.T, n *Node) (wrong, bad int) {
	if n.State().Disk("late") == nil {
		wrong++
	}
	d := n.State().Disk("data")
	if d == nil {
		return wrong + 1, 0
	}
	v, err := n.Volume(d.ID)
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var all sync.WaitGroup
	for i, want := range r.want {
		all.Add(1)
		v.Read(uint64(i)*damageBlock, damageBlock, func(vec [][]byte, loan any, err error) {
			defer all.Done()
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				bad++
				return
			}
			if !bytes.Equal(bytes.Join(vec, nil), want) {
				wrong++
			}
			v.Release(loan)
		})
	}
	all.Wait()
	return wrong, bad
}

// checkBrick does the work of `petal drive check`.
func checkBrick(dir string) (found []brick.Problem, err error) {
	dir = filepath.Join(dir, "brick")
	osfs, err := vfs.NewOS(dir)
	if err == nil {
		_, err = brick.Check(brick.Options{FS: osfs, Path: dir, Pool: slab.New(8 << 20)}, func(p brick.Problem) { found = append(found, p) })
	}
	return found, err
}
