package api

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"petal/appliance/api/internal/protocol"
)

// fakeNode is a node that behaves as its kind says, and records the requests that reach it.
type fakeNode struct {
	kind string
	mu   sync.Mutex
	got  []string
}

func (n *fakeNode) RoundTrip(r *http.Request) (*http.Response, error) {
	switch n.kind {
	case "dead":
		return nil, &Error{Kind: Unreachable, Message: "nothing is listening", Advice: "start it"}
	case "silent":
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	if trace := httptrace.ContextClientTrace(r.Context()); trace != nil {
		trace.GotConn(httptrace.GotConnInfo{})
	}
	n.mu.Lock()
	n.got = append(n.got, r.Method)
	n.mu.Unlock()
	header := http.Header{}
	switch {
	case n.kind == "hung":
		<-r.Context().Done()
		return nil, r.Context().Err()
	case n.kind == "slow":
		time.Sleep(answerDelay / 2)
	case n.kind == "isolated":
		header.Set(protocol.QuorumHeader, "no")
	case n.kind == "dying" && r.Method != http.MethodGet:
		return nil, io.ErrUnexpectedEOF
	}
	return &http.Response{StatusCode: http.StatusOK, Header: header, Body: io.NopCloser(strings.NewReader(`{"name": "` + n.kind + `"}`))}, nil
}

func clientOf(kinds string) (*Client, []*fakeNode) {
	f := &failover{}
	var nodes []*fakeNode
	for kind := range strings.FieldsSeq(kinds) {
		nodes = append(nodes, &fakeNode{kind: kind})
		f.nodes = append(f.nodes, nodes[len(nodes)-1])
	}
	return &Client{timeout: protocol.Timeout, http: http.Client{Transport: f}}, nodes
}

// TestFailover checks which node answers a read or a change and when, and that exactly one node receives the change.
func TestFailover(t *testing.T) {
	for _, c := range []struct {
		nodes, answers string
		after          time.Duration
	}{
		{"well slow", "well", 0},
		{"dead dead well", "well", 0},
		{"silent silent well", "well", 2 * connectDelay},
		{"hung well", "well", answerDelay},
		{"isolated well", "well", 0},
		{"isolated dead", "isolated", 0},
		{"silent isolated silent", "isolated", 2 * connectDelay},
	} {
		synctest.Test(t, func(t *testing.T) {
			client, _ := clientOf(c.nodes)
			start := time.Now()
			if d, err := client.Disk(t.Context(), "d"); err != nil || d.Name != c.answers || time.Since(start) != c.after {
				t.Errorf("%s: a read gives %q, %v after %v", c.nodes, d.Name, err, time.Since(start))
			}
			start = time.Now()
			if client.Disk(t.Context(), "d"); c.answers == "well" && time.Since(start) > 0 {
				t.Errorf("%s: the second read takes %v", c.nodes, time.Since(start))
			}
			client, nodes := clientOf(c.nodes)
			if d, err := client.CreateDisk(t.Context(), NewDisk{}); err != nil || d.Name != c.answers {
				t.Errorf("%s: a change gives %q, %v", c.nodes, d.Name, err)
			}
			synctest.Wait()
			for _, n := range nodes {
				if slices.Contains(n.got, "POST") != (n.kind == c.answers) {
					t.Errorf("%s: the %s node has received %q", c.nodes, n.kind, n.got)
				}
			}
		})
	}
}

// TestFailoverSendsOnce checks that the next node hears nothing of a read that is being answered, nor of a change
// whose answer is lost.
func TestFailoverSendsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, nodes := clientOf("slow well")
		if d, _ := client.Disk(t.Context(), "d"); d.Name != "slow" || len(nodes[1].got) > 0 {
			t.Errorf("the %s node has answered, and the second has received %q", d.Name, nodes[1].got)
		}
		client, nodes = clientOf("dying well")
		_, err := client.CreateDisk(t.Context(), NewDisk{})
		if e, ok := errors.AsType[*Error](err); !ok || e.Kind != Unreachable || !strings.Contains(e.Advice, "may have been made") || len(nodes[1].got) > 0 {
			t.Errorf("the error is %#v, and the second node has received %q", err, nodes[1].got)
		}
		client, _ = clientOf("dead silent")
		if _, err := client.CreateDisk(t.Context(), NewDisk{}); !IsKind(err, Unreachable) || !strings.Contains(err.Error(), "nothing is listening") {
			t.Errorf("without a node, the error is %v", err)
		}
	})
}

func TestSplitAddresses(t *testing.T) {
	for text, want := range map[string]string{
		"a":                        "a:3261",
		" a:1, [::1]  b;a:1,":      "a:1 [::1]:3261 b:3261",
		"https://a:1/,https://b/":  "a:1 b:3261",
		"https://a:1/disks?q=x,y ": "a:1",
		" , ":                      "",
	} {
		if got := strings.Join(splitAddresses(text), " "); got != want {
			t.Errorf("%q gives %q, want %q", text, got, want)
		}
	}
}
