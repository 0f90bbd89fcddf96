package web

import (
	"context"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api"
)

// listener is the browser's end of a stream.
type listener struct {
	*httptest.ResponseRecorder
	events chan string
}

func (l listener) Write(p []byte) (int, error) {
	l.events <- string(p)
	return len(p), nil
}

// listen opens a stream. The returned function advances time and returns the events received since the last
// call.
func (s *site) listen(target string) func(time.Duration) string {
	l := listener{httptest.NewRecorder(), make(chan string, 1000)}
	go s.handler.ServeHTTP(l, s.request("GET", target, nil))
	return func(d time.Duration) (text string) {
		<-time.After(d)
		for synctest.Wait(); len(l.events) > 0; {
			text += <-l.events
		}
		return text
	}
}

// TestDeathIsToldAtOnce checks that a node failure is shown immediately, even while the lists that query that
// node hang.
func TestDeathIsToldAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t).as(api.Viewer)
		after := s.listen("/ui/live")
		s.expect(s.get("/ui/"), 200, "All is well")
		after(time.Second)
		if got := after(2 * beat); got != strings.Repeat("event: beat\ndata: -\n\n", 2) {
			t.Errorf("while nothing happens: %q", got)
		}
		hangs := make(chan struct{})
		defer close(hangs)
		s.change(func() {
			s.hangs, s.Lists.Status.Conditions = hangs, []api.Condition{{Code: "node-silent", Subject: api.Subject{Name: "n1"}}}
		})
		began := time.Now()
		if got := after(beat); !strings.Contains(got, "event: tick") {
			t.Errorf("after the death: %q", got)
		}
		s.expect(s.get("/ui/"), 200, "n1 does not answer")
		if took := time.Since(began); took > beat+moment {
			t.Errorf("that took %v", took)
		}
		s.change(func() { clear(s.callers) })
		if got := after(time.Minute); !strings.HasSuffix(got, "event: out\ndata: -\n\n") || strings.Count(got, "event:") > 2 {
			t.Errorf("without a token: %q", got)
		}
	})
}

// TestChartsGetEachPointOnce checks that no point is sent twice, and that a page opened later gets the
// earlier points.
func TestChartsGetEachPointOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t).as(api.Viewer)
		after := s.listen("/ui/live?kind=disk&name=b")
		after(time.Second / 2)
		for i := range 5 {
			load := api.Load{Write: api.Flow{IOPS: 70 + float64(i)}}
			s.change(func() {
				s.Lists.Activity = api.Activity{Time: time.Now(), Disks: []api.NamedLoad{{Name: "a"}, {Name: "b", Load: load}}}
			})
			if got := after(time.Second); strings.Count(got, `"time"`) != 1 || !strings.Contains(got, `"write":{"iops":7`+fmt.Sprint(i)) {
				t.Errorf("second %d: %q", i, got)
			}
		}
		if got := s.listen("/ui/live?kind=disk&name=b")(0); strings.Count(got, `"iops":7`) != 5 {
			t.Errorf("later: %q", got)
		}
	})
}

func TestStreamsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t).as(api.Viewer)
		for i := range maxStreams + 1 {
			if got := s.listen("/ui/live")(0); strings.Contains(got, "event: wait") != (i == maxStreams) {
				t.Errorf("stream %d: %q", i, got)
			}
		}
	})
}

// TestCached checks that many readers share one fetch, that no reader gets a list from before a change, and
// that lists expire.
func TestCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fetches atomic.Int32
		k := &cached[int32]{}
		k.from(func(context.Context) (int32, error) {
			n := fetches.Add(1)
			<-time.After(time.Second)
			return n, nil
		}, 2*time.Second)
		expect := func(want int32) {
			t.Helper()
			if got, _ := k.get(t.Context()); got != want {
				t.Errorf("fetch %d, want %d", got, want)
			}
		}
		go expect(1)
		expect(1)
		<-time.After(time.Second)
		expect(1) // the second is slow
		k.forget()
		expect(3)
		<-time.After(keptAtMost)
		synctest.Wait()
		if k.last != nil || fetches.Load() != 3 {
			t.Errorf("%d fetches; %+v is kept", fetches.Load(), k.last)
		}
	})
}

func TestPanicIsAnError(t *testing.T) {
	k := &cached[int]{fetch: func(context.Context) (int, error) { panic("mistake") }}
	if _, err := k.get(t.Context()); err == nil || !strings.Contains(err.Error(), "mistake") {
		t.Error(err)
	}
}
