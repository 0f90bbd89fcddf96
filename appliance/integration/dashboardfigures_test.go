package integration

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

// browserMemory is the memory use of a page after garbage collection.
type browserMemory struct {
	heap, elements, listeners int // bytes of JavaScript's heap; nodes of the DOM
	renderers                 int // anonymous bytes of the processes that show pages
}

func (b *browser) memory() (m browserMemory) {
	b.devTools("HeapProfiler.collectGarbage", object{}, nil)
	var heap struct{ UsedSize float64 }
	var dom struct{ Nodes, JSEventListeners int }
	b.devTools("Runtime.getHeapUsage", object{}, &heap)
	b.devTools("Memory.getDOMCounters", object{}, &dom)
	m = browserMemory{heap: int(heap.UsedSize), elements: dom.Nodes, listeners: dom.JSEventListeners}
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range processes {
		pid, _ := strconv.Atoi(filepath.Base(dir))
		line, _ := os.ReadFile(dir + "/cmdline")
		if group, _ := syscall.Getpgid(pid); group == b.driver && strings.Contains(string(line), "--type=renderer") {
			status, _ := os.ReadFile(dir + "/status")
			_, rest, _ := strings.Cut(string(status), "RssAnon:")
			kib := 0
			fmt.Sscan(rest, &kib)
			m.renderers += kib << 10
		}
	}
	return m
}

// TestDashboardFiguresOfMemory keeps a disk's page open for ten minutes or more, under load and with constant new
// snapshots, and compares the last quarter with the second. It compares minimums, because a refresh in progress
// holds extra memory and listeners, while a leak raises the minimum too.
func TestDashboardFiguresOfMemory(t *testing.T) {
	testenv.Soak(t)
	length := max(10*time.Minute, time.Until(testenv.Search(t, 30)))
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--scale", "5")
	ctx, c := context.Background(), d.clientOf(1)
	if _, err := c.ChangeDisk(ctx, "demo", api.DiskChange{Limits: &api.LimitsChange{IOPS: new(uint64(20))}}); err != nil {
		t.Fatal(err)
	}
	d.loadOn(1, 2, "--time", (2 * length).String())
	b := d.browse(object{})
	b.open("/ui/disk?name=demo")
	b.eval(`window.renewals = 0; document.body.addEventListener("htmx:afterSwap", () => renewals++)`, nil)
	const samples = 60
	var all []browserMemory
	pace := time.NewTicker(length / samples)
	defer pace.Stop()
	for i := range samples {
		<-pace.C
		if _, err := c.CreateSnapshots(ctx, api.NewSnapshots{Disks: []string{"demo"}, Name: fmt.Sprint("s", i)}); err != nil {
			t.Fatal(err)
		}
		b.says("#snapshots", fmt.Sprint("demo@s", i))
		all = append(all, b.memory())
		t.Logf("%v: %+v", time.Duration(i+1)*length/samples, all[i])
	}
	renewals := 0
	if b.eval("return renewals", &renewals); renewals < int(length.Seconds()/2) {
		t.Errorf("the page was renewed only %d times", renewals)
	}
	for name, of := range map[string]func(browserMemory) int{
		"heap": func(m browserMemory) int { return m.heap }, "elements": func(m browserMemory) int { return m.elements },
		"listeners": func(m browserMemory) int { return m.listeners }, "renderers": func(m browserMemory) int { return m.renderers },
	} {
		least := func(quarter int) int {
			var values []int
			for _, m := range all[quarter*samples/4:][:samples/4] {
				values = append(values, of(m))
			}
			return slices.Min(values)
		}
		t.Logf("%s: %d, then %d, after %d renewals", name, least(1), least(3), renewals)
		if least(1) == 0 || float64(least(3)) > 1.1*float64(least(1)) {
			t.Errorf("%s: from %d to %d", name, least(1), least(3))
		}
	}
}

// wantQuickPages logs the median load time of each page and form that links lead to, and of some searches. A change
// before each load empties the node's cached lists. Only make soak limits the times, because no slack is enough for a
// browser that shares its processor with other tests.
func (d *demo) wantQuickPages(t *testing.T) {
	sub := &demo{t: t, dir: d.dir, port: d.port}
	d.client().RemoveAccess(t.Context(), "tester") // of an earlier run, if the cluster was kept
	b := sub.browse(object{})
	pages := b.crawl(3) // the pages of the other disks and targets are alike
	paths := []string{"disks?q=vm-09", "disks?sort=-used&page=9", "disk?name=vm-0500", "snapshots?q=daily-7&page=9", "snapshots?sort=snapshot",
		"snapshots?q=vm&sort=-own", "targets?q=every&sort=who_can_log_in", "sessions?sort=target"}
	for _, p := range pages {
		paths = append(paths, strings.TrimPrefix(p.Address, "/ui/"))
	}
	pace := time.NewTicker(250 * time.Millisecond) // stays within the limit of requests for one login
	defer pace.Stop()
	for _, path := range paths {
		var loaded, answered []float64
		loads := 3
		if strings.HasPrefix(path, "do/") || !testenv.Soaking() { // there are many forms, and they are alike
			loads = 1
		}
		for range loads {
			<-pace.C
			changed := false
			b.eval(`return fetch("/ui/do/end-maintenance?node=n1", {method: "POST", redirect: "manual"}).then((r) => r.type == "opaqueredirect")`, &changed)
			if !changed {
				t.Fatal("the form that empties the cache has failed")
			}
			b.open("/ui/" + path)
			var at struct{ RequestStart, ResponseEnd, LoadEventEnd float64 }
			b.until(`performance.getEntriesByType("navigation")[0].loadEventEnd > 0 && document.querySelector("h1")`)
			b.eval(`return performance.getEntriesByType("navigation")[0].toJSON()`, &at)
			loaded, answered = append(loaded, at.LoadEventEnd), append(answered, at.ResponseEnd-at.RequestStart)
		}
		slices.Sort(loaded)
		slices.Sort(answered)
		t.Logf("/ui/%-40.40s answered in %4.0f ms, loaded in %4.0f ms", path, answered[loads/2], loaded[loads/2])
		if testenv.Soaking() && loaded[loads/2] > 1000 {
			t.Errorf("/ui/%s is too slow", path)
		}
	}
}
