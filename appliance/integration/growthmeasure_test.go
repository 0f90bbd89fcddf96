package integration

import (
	"cmp"
	endian "encoding/binary"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"petal/appliance/api"
	"petal/cluster/meta/metapb"
)

// The limits that docs/planning.md states.
const (
	labelLimit      = 1024
	eventLimit      = 1000
	rememberedLimit = 4096
	raftLogLimit    = 16 << 20
	auditLimit      = 24 << 20
	manifestLimit   = 2 * 128 << 20
)

// heapSampling is the mean number of allocated bytes for each sample of a heap profile.
const heapSampling = 16384

// A holding is an amount of something that must not grow with time.
type holding struct {
	name   string
	amount int64
	slack  int64            // by how much it may grow, however many cycles run
	parts  map[string]int64 // explains a growth; may be nil
	apart  bool             // a part that shrinks does not make up for one that grows
}

// measure returns what n1 and the cluster hold once they have finished deleting.
func (c *churn) measure(when string) []holding {
	c.awaitIdle()
	eventually(c.t, healLimit, "the drives hold no more than two copies of the lasting disks", func() bool {
		var used uint64
		for node := 1; node <= 3; node++ {
			st, err := c.clientOf(node).Status(c.t.Context())
			if err != nil {
				return false
			}
			used += st.Bricks[0].Used
		}
		return used > 0 && used <= 2*(demoSize+baseSize)+512<<10
	})
	node := filepath.Join(c.dir, "n1")
	c.wantAtMost("bytes of raft's log", sumOf("", 0, filesIn(filepath.Join(node, "meta", "raft"))).amount, raftLogLimit)
	c.wantAtMost("bytes of the brick's map", sumOf("", 0, filesIn(filepath.Join(node, "brick", "map"))).amount, manifestLimit+4<<20)
	c.wantAtMost("bytes of audit records", sumOf("", 0, filesIn(filepath.Join(node, "audit"))).amount, auditLimit)
	var frame int64
	for _, size := range filesIn(filepath.Join(node, "history")) {
		frame = max(frame, size)
	}
	return []holding{
		sumOf("bytes of heap", 2<<20, c.heap(when)),
		eachOf("goroutines", 4, c.goroutines()),
		eachOf("open files", 4, c.openFiles()),
		sumOf("metric series", 0, c.series()),
		sumOf("bytes of the brick's data files", 192<<20, filesIn(filepath.Join(node, "brick", "data"))), // they grow ahead, in steps of 64 MiB
		sumOf("bytes of the brick's map and other files", 4<<20, filesIn(filepath.Join(node, "brick"), "journal", "data", "map/MANIFEST")),
		{"bytes of the largest history frame", frame, 4096, nil, false},
		sumOf("bytes of the node's other files", 16<<10, filesIn(node, "brick", "meta/raft", "meta/snapshot", "audit", "history", "log")),
	}
}

// storedBackups measures the store, apart from the saved settings, which stay for at least a day.
func (c *churn) storedBackups() []holding {
	files := filesIn(c.vault.store[0], "settings")
	parts := map[string]int64{}
	for name := range files {
		tree, _, _ := strings.Cut(name, "/")
		parts[tree]++
	}
	return []holding{sumOf("files and directories in the store", 0, parts)}
}

func (c *churn) wantAtMost(what string, amount, limit int64) {
	if amount == 0 || amount > limit {
		c.t.Errorf("there are %d %s, want 1 to %d", amount, what, limit)
	}
}

// compare checks that nothing has grown. It measures again for a while, because the nodes free some things with a delay.
func (c *churn) compare(before []holding, measure func() []holding) {
	var grown, kept []string
	for began, waited := time.Now(), false; ; waited = true {
		grown, kept = nil, nil
		for i, now := range measure() {
			then := before[i]
			text := fmt.Sprintf("%s: %d before, %d after%s", now.name, then.amount, now.amount, grownParts(then, now))
			if now.growth(then) > then.slack || now.amount == 0 { // 0 means that the measurement is broken
				grown = append(grown, text)
			} else {
				kept = append(kept, text)
			}
		}
		if len(grown) == 0 || time.Since(began) > settleLimit {
			break
		} else if !waited {
			c.t.Log("waiting for the nodes to free " + strings.Join(grown, "\n"))
		}
		backOff(began)
	}
	c.t.Log(strings.Join(kept, "\n"))
	for _, text := range grown {
		c.t.Error("too many " + text)
	}
}

const settleLimit = 2 * time.Minute

func sumOf(name string, slack int64, parts map[string]int64) holding {
	h := holding{name: name, slack: slack, parts: parts}
	for _, n := range parts {
		h.amount += n
	}
	return h
}

func eachOf(name string, slack int64, parts map[string]int64) holding {
	h := sumOf(name, slack, parts)
	h.apart = true
	return h
}

func (h holding) growth(then holding) (sum int64) {
	if !h.apart {
		return h.amount - then.amount
	}
	for part, n := range h.parts {
		sum += max(0, n-then.parts[part])
	}
	return sum
}

// grownParts lists the parts that have grown most.
func grownParts(then, now holding) (text string) {
	growth := func(part string) int64 { return now.parts[part] - then.parts[part] }
	all := slices.SortedFunc(maps.Keys(now.parts), func(a, b string) int { return cmp.Compare(growth(b), growth(a)) })
	for _, part := range all[:min(len(all), 6)] {
		if growth(part) > 0 {
			text += fmt.Sprintf("\n\t%+9d %s", growth(part), part)
		}
	}
	return text
}

// awaitIdle waits until no job has work, and no host is logged in.
func (c *churn) awaitIdle() {
	eventually(c.t, healLimit, "the cluster is idle", func() bool {
		list, err := c.client().Jobs(c.t.Context())
		busy := slices.ContainsFunc(list.Jobs, func(j api.Job) bool { return j.Done < j.Total })
		return err == nil && len(list.Silent) == 0 && !busy && c.status().Sessions == 0
	})
}

func (c *churn) get(path string) string {
	body, err := c.client().Fetch(c.t.Context(), path, runLimit)
	if err != nil {
		c.t.Fatal(err)
	}
	return string(body)
}

// boundedHeap matches the functions whose memory fills slowly up to a limit: Pebble's caches, the pools of compressors, and the index
// of recent writes.
const boundedHeap = `cockroachdb/pebble|klauspost/compress|replica\.\(\*history\)`

// heap returns the bytes that are in use after a collection, by the function that has allocated them. It leaves the profile among the
// artifacts of the test.
func (c *churn) heap(name string) map[string]int64 {
	c.get("/debug/pprof/heap?gc=1") // only the second collection empties a sync.Pool
	file, parts := filepath.Join(c.t.ArtifactDir(), name+".pprof"), map[string]int64{}
	if err := os.WriteFile(file, []byte(c.get("/debug/pprof/heap?gc=1")), 0o600); err != nil {
		c.t.Fatal(err)
	}
	for line := range strings.Lines(must(c.t, runLimit, "go", "tool", "pprof", "-top", "-unit=B", "-nodefraction=0", "-ignore", boundedHeap, file)) {
		var bytes int64
		if _, err := fmt.Sscanf(line, "%dB ", &bytes); err == nil {
			parts[strings.Fields(line)[5]] += bytes
		}
	}
	return parts
}

var petalFrame = regexp.MustCompile(`\t(petal/\S+)\+0x`)

// goroutines counts the goroutines of n1 by the innermost function of petal in their stacks.
func (c *churn) goroutines() map[string]int64 {
	parts := map[string]int64{}
	_, text, _ := strings.Cut(c.get("/debug/pprof/goroutine?debug=1"), "\n")
	for stack := range strings.SplitSeq(text, "\n\n") {
		count, function := int64(0), "outside petal"
		if m := petalFrame.FindStringSubmatch(stack); m != nil {
			function = m[1]
		}
		fmt.Sscanf(stack, "%d @", &count)
		if !strings.Contains(function, "brick.(*queue[") { // a queue starts its fixed number of workers on demand
			parts[function] += count
		}
	}
	return parts
}

var number = regexp.MustCompile(`[0-9]+`)

// openFiles counts the descriptors of n1 by kind. It leaves out the segments of the journals, which are added up to a fixed size.
func (c *churn) openFiles() map[string]int64 {
	parts := map[string]int64{}
	all, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", c.pid()))
	for _, fd := range all {
		if file, _ := os.Readlink(fd); !strings.HasSuffix(file, ".seg") {
			parts[number.ReplaceAllString(strings.TrimPrefix(file, c.dir), "N")]++
		}
	}
	return parts
}

var ioSeries = regexp.MustCompile(`^petal_io_bytes_total\{disk="([^"]*)",initiator="([^"]*)",op="read"`)

// series counts the series of n1 by metric. Those of commands are counted by disk instead, and their initiators must keep to the limit.
func (c *churn) series() map[string]int64 {
	parts, initiators := map[string]int64{}, map[string]bool{}
	for line := range strings.Lines(c.get("/metrics")) {
		if m := ioSeries.FindStringSubmatch(line); m != nil {
			if initiators[m[2]] = true; m[1] != "none" {
				parts["commands for disk "+m[1]] = 1
			}
		} else if !strings.HasPrefix(line, "#") && !strings.HasPrefix(line, "petal_io_") {
			parts[line[:strings.IndexAny(line, "{ ")]]++
		}
	}
	delete(initiators, "other")
	c.wantAtMost("initiators in the metrics", int64(len(initiators)), labelLimit)
	return parts
}

// state measures each field of the cluster state. It restarts n3, which then writes the whole state to its brick (see
// docs/internals/storage.md).
func (c *churn) state() []holding {
	c.awaitIdle()
	c.play("kill", 3)
	c.play("start", 3)
	awaitLogin(c.t, c.urlAt(3))
	c.awaitHealthy()
	newest := &metapb.Snapshot{}
	for _, name := range []string{"state.0", "state.1"} {
		file, _ := os.ReadFile(filepath.Join(c.dir, "n3", "brick", name))
		x := &metapb.Snapshot{}
		if len(file) > 44 && proto.Unmarshal(file[44:40+endian.LittleEndian.Uint64(file[32:])], x) == nil && x.Index > newest.Index {
			newest = x
		}
	}
	if newest.State == nil {
		c.t.Fatal("the brick has no copy of the cluster state")
	}
	c.wantAtMost("events", int64(len(newest.State.Events)), eventLimit)
	c.wantAtMost("remembered LUNs", int64(len(newest.State.Remembered)), rememberedLimit)
	newest.State.Events, newest.State.Remembered = nil, nil
	parts := map[string]int64{}
	for field, value := range newest.State.ProtoReflect().Range {
		alone := &metapb.State{}
		alone.ProtoReflect().Set(field, value)
		parts[string(field.Name())] = int64(proto.Size(alone))
	}
	return []holding{sumOf("bytes of the cluster state", 1024, parts)}
}

// filesIn returns the space that each file and directory takes, by its relative path. It leaves out the paths with the given prefixes.
func filesIn(dir string, except ...string) map[string]int64 {
	all := map[string]int64{}
	fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, _ error) error {
		var stat syscall.Stat_t
		wanted := !slices.ContainsFunc(except, func(prefix string) bool { return strings.HasPrefix(path, prefix) })
		if wanted && syscall.Lstat(filepath.Join(dir, path), &stat) == nil {
			all[path] = stat.Blocks * 512
		}
		return nil // a file may be deleted meanwhile
	})
	return all
}
