package attach

import (
	"encoding/json"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"petal/appliance/api"
	"petal/tools/testenv"
)

const testTarget = "iqn.2026-11.petal.test:data"

// contested is a cluster with the disk "data". Another host overwrites the first change of the disk's access list.
type contested struct {
	mu    sync.Mutex
	list  []string // the target exists unless this is nil
	rival []string // what the other host writes, if anything
	luns  []api.LUN
	early []string // what the other host writes just before the next change arrives, if anything
	host  string   // the name under which the cluster knows this host, if any
}

func (c *contested) version() string {
	if c.list == nil {
		return api.NotExported
	}
	return strings.Join(c.list, " ")
}

func (c *contested) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.Method != http.MethodGet && c.early != nil {
		c.list, c.early = c.early, nil
	}
	if expected := strings.Trim(r.Header.Get("If-Match"), `"`); r.Method != http.MethodGet && expected != "" && expected != c.version() {
		w.WriteHeader(http.StatusServiceUnavailable)
		json.NewEncoder(w).Encode(api.Error{Kind: api.Unavailable, Message: "the target has changed"})
		return
	}
	var answer any
	switch r.Method + " " + r.URL.Path {
	case "GET /v1/nodes":
		answer = []api.Node{{Name: "a", Kind: "data", Portals: []string{"192.0.2.1:3260"}}}
	case "GET /v1/groups":
		if answer = groups; c.host != "" {
			answer = []api.Group{{Name: c.host, Initiators: []string{self}}}
		}
	case "GET /v1/disks/data":
		d := api.Disk{Name: "data", WWID: "60000000000000000000000000000001"}
		if c.list != nil {
			d.Exports = []api.Export{{Target: testTarget}}
		}
		answer = d
	case "GET /v1/targets/" + testTarget:
		t := api.Target{Name: testTarget, Initiators: c.list, Version: c.version(), LUNs: append([]api.LUN{{}}, c.luns...)}
		if slices.Contains(c.list, c.host) {
			t.Users = []api.CHAPUser{{For: c.host, CHAP: api.CHAP{User: c.host}}}
		}
		answer = t
	case "DELETE /v1/targets/" + testTarget:
		c.list = nil
	case "PUT /v1/targets/" + testTarget + "/acl", "POST /v1/disks/data/share":
		var body struct{ Initiators []string }
		json.NewDecoder(r.Body).Decode(&body)
		if c.list = body.Initiators; c.rival != nil {
			c.list, c.rival = c.rival, nil
		}
	}
	json.NewEncoder(w).Encode(answer)
}

// admit gets access to the disk as Attach does.
func (c *contested) admit(t *testing.T, o Options) (*operation, error) {
	dir, err := os.MkdirTemp("", "attach") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "admin.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: c}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	op := &operation{Machine: &Machine{Node: api.NewClient(socket), Warn: func(string) {}}, name: "data", self: self, notes: notes(dir)}
	p, err := op.plan(t.Context(), o)
	if err == nil {
		_, err = op.admit(t.Context(), p, o)
	}
	return op, err
}

// want checks the access list, and sets what the other host writes next.
func (c *contested) want(t *testing.T, list, rival []string) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Equal(c.list, list) {
		t.Fatalf("the access list is %v, want %v", c.list, list)
	}
	c.rival = rival
}

func TestTwoHostsAtOnce(t *testing.T) {
	if _, err := (&contested{rival: []string{other}}).admit(t, Options{}); !api.IsKind(err, api.InUse) {
		t.Errorf("after another host has taken the disk: %v", err)
	}
	c := &contested{rival: []string{other}}
	op, err := c.admit(t, Options{Shared: true})
	if err != nil {
		t.Fatal(err)
	}
	c.want(t, []string{other, self}, []string{self}) // the other host detaches the disk at the same time
	if err := op.revoke(t.Context(), op.note); err != nil {
		t.Fatal(err)
	}
	c.want(t, nil, nil)
}

// TestSlowHostDisplacesNobody lets another host complete its change between this host's reading and writing.
func TestSlowHostDisplacesNobody(t *testing.T) {
	testenv.PastLoss(t)
	const third = "iqn.2026-11.example:third"
	c := &contested{early: []string{other}}
	if _, err := c.admit(t, Options{}); !api.IsKind(err, api.InUse) {
		t.Errorf("after another host has taken the disk: %v", err)
	}
	c.want(t, []string{other}, nil)

	c = &contested{list: []string{other}, early: []string{other, third}}
	op, err := c.admit(t, Options{Shared: true})
	if err != nil {
		t.Fatal(err)
	}
	c.want(t, []string{other, third, self}, nil)

	c.mu.Lock()
	c.list, c.early = []string{self}, []string{self, third} // as the last host, this one would delete the target
	c.mu.Unlock()
	if err := op.revoke(t.Context(), op.note); err != nil {
		t.Fatal(err)
	}
	c.want(t, []string{third}, nil)
}

// TestRevokeSparesOtherDisks checks that a host keeps its access to a disk that has joined the target later.
func TestRevokeSparesOtherDisks(t *testing.T) {
	c := &contested{list: []string{other}}
	op, err := c.admit(t, Options{Shared: true})
	if err != nil {
		t.Fatal(err)
	}
	c.mu.Lock()
	c.luns = []api.LUN{{Number: 1}}
	c.mu.Unlock()
	if err := op.notes.write("logs", op.note); err != nil {
		t.Fatal(err)
	}
	if err := op.revoke(t.Context(), op.note); err != nil {
		t.Fatal(err)
	}
	c.want(t, []string{other, self}, nil)
}

// TestKnownHost checks that a known host takes a disk under its name, and so with its account, and gives it back.
func TestKnownHost(t *testing.T) {
	testenv.PastLoss(t)
	c := &contested{host: "db1"}
	op, err := c.admit(t, Options{})
	if err != nil {
		t.Fatal(err)
	}
	c.want(t, []string{"db1"}, nil)
	n, _, err := op.notes.read("data")
	if err != nil || n.User != "db1" {
		t.Fatalf("the note is %+v: %v", n, err)
	}
	if err := op.revoke(t.Context(), n); err != nil {
		t.Fatal(err)
	}
	c.want(t, nil, nil)
}
