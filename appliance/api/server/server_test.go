package server

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"petal/appliance/api"
)

// recorder is a Service that records its calls and answers with fixed values.
type recorder struct {
	called string
	args   []any
	err    error
}

var (
	aDisk = api.Disk{ID: "id", Name: "data", Size: 1<<63 + 4096, BlockSize: 512,
		Created: time.Unix(1e9, 0).UTC(), Exports: []api.Export{{Target: "iqn.2026-11.petal:data"}}}
	aSnapshot = api.Snapshot{Disk: "data", Name: "s", Size: 1 << 40, Created: time.Unix(1e9, 0).UTC(),
		Labels: map[string]string{"k": "v"}, Cut: "id", Clones: []string{"c"}}
	aSchedule = api.Schedule{Name: "nightly", Disks: []string{"data"}, Every: 86400, Keep: api.Keep{Daily: 7}, Last: &then}
	aTarget   = api.Target{Name: "iqn.2026-11.petal:data", LUNs: []api.LUN{{Number: 3, Disk: "data", Initiators: []string{"esx"}}},
		Initiators: []string{"iqn.1993-08.org.debian:01:abc"}, CHAP: api.CHAP{User: "u"}}
	aSession = api.Session{ID: "7", Target: "t", TSIH: 7, Since: time.Unix(1e9, 0).UTC()}
	then     = time.Unix(1e9, 0).UTC()
	aNode    = api.Node{ID: 2, Name: "n2", Kind: "data", State: "down", Since: &then, Vote: "voter",
		Addresses: []string{"192.0.2.2:3259"}, Portals: []string{"192.0.2.2:3260"}, Joined: then,
		Bricks: []api.NodeBrick{{Number: 1, Path: "/b", State: "failed", Since: &then, Total: 1 << 40, Full: 95, Links: 3}}}
	aToken   = api.Token{Token: "petal-1-secret", Expires: then, Uses: 3}
	anAccess = api.Access{Name: "ci", Role: api.Viewer, Created: then, Expires: &then, State: "good", Token: "petal-access-secret"}
	aLink    = api.Link{ID: "1.3", Nodes: []string{"n1", "n2"}, InSync: []string{"n1"}, Head: "n1",
		Version: 7, State: "degraded", Since: &then, Disks: []string{"data"}, Percent: 25}
	someMoves = api.Moves{Moves: []api.Move{{From: "n1", To: "n4", Links: 3, Bytes: 1 << 30}},
		Copying: []api.Copying{{Node: "n4", Links: 1, Left: 5, Rate: 2.5, Seconds: 2}}}
	anEvent = api.Event{Number: 8, Time: then, Kind: "link", Node: "n2", Text: "n2 is out"}
	aStatus = api.Status{Node: "n", State: "ok", Portals: []api.Portal{}, Bricks: []api.Brick{{Path: "/b", State: "ok"}},
		Problems: []string{}, Started: time.Unix(1e9, 0).UTC()}
)

func (r *recorder) note(what string, args ...any) error { r.called, r.args = what, args; return r.err }

func (r *recorder) Status(context.Context) (api.Status, error) { return aStatus, r.note("Status") }
func (r *recorder) Disks(context.Context) ([]api.Disk, error) {
	return []api.Disk{aDisk}, r.note("Disks")
}
func (r *recorder) Disk(_ context.Context, n string) (api.Disk, error) {
	return aDisk, r.note("Disk", n)
}
func (r *recorder) CreateDisk(_ context.Context, d api.NewDisk) (api.Disk, error) {
	return aDisk, r.note("CreateDisk", d)
}
func (r *recorder) ChangeDisk(_ context.Context, n string, c api.DiskChange) (api.Disk, error) {
	return aDisk, r.note("ChangeDisk", n, c)
}
func (r *recorder) DeleteDisk(_ context.Context, n string, d api.DeleteDisk) error {
	return r.note("DeleteDisk", n, d)
}
func (r *recorder) FindSnapshots(_ context.Context, q api.SnapshotSearch) ([]api.Snapshot, error) {
	return []api.Snapshot{aSnapshot}, r.note("FindSnapshots", q)
}
func (r *recorder) Snapshots(_ context.Context, disk string) ([]api.Snapshot, error) {
	return []api.Snapshot{aSnapshot}, r.note("Snapshots", disk)
}
func (r *recorder) Snapshot(_ context.Context, disk, name string) (api.Snapshot, error) {
	return aSnapshot, r.note("Snapshot", disk, name)
}
func (r *recorder) CreateSnapshots(_ context.Context, n api.NewSnapshots) ([]api.Snapshot, error) {
	return []api.Snapshot{aSnapshot}, r.note("CreateSnapshots", n)
}
func (r *recorder) DeleteSnapshot(_ context.Context, disk, name string) error {
	return r.note("DeleteSnapshot", disk, name)
}
func (r *recorder) RollBack(_ context.Context, disk string, b api.Rollback) (api.Disk, error) {
	return aDisk, r.note("RollBack", disk, b)
}
func (r *recorder) Schedules(context.Context) ([]api.Schedule, error) {
	return []api.Schedule{aSchedule}, r.note("Schedules")
}
func (r *recorder) SetSchedule(_ context.Context, s api.Schedule) (api.Schedule, error) {
	return aSchedule, r.note("SetSchedule", s)
}
func (r *recorder) DeleteSchedule(_ context.Context, name string) error {
	return r.note("DeleteSchedule", name)
}
func (r *recorder) Targets(context.Context) ([]api.Target, error) {
	return []api.Target{aTarget}, r.note("Targets")
}
func (r *recorder) Target(_ context.Context, n string) (api.Target, error) {
	return aTarget, r.note("Target", n)
}
func (r *recorder) CreateTarget(_ context.Context, n string) (api.Target, error) {
	return aTarget, r.note("CreateTarget", n)
}
func (r *recorder) DeleteTarget(_ context.Context, n string, force bool) error {
	return r.note("DeleteTarget", n, force)
}
func (r *recorder) Logins(_ context.Context, t string) ([]api.Login, error) {
	return []api.Login{{Initiator: "a host", Node: "n2"}}, r.note("Logins", t)
}
func (r *recorder) MapDisk(_ context.Context, t string, m api.Mapping) (api.Target, error) {
	args := []any{t, m.LUN, m.Disk}
	for _, name := range m.Initiators {
		args = append(args, name)
	}
	return aTarget, r.note("MapLUN", args...)
}
func (r *recorder) UnmapLUN(_ context.Context, t string, lun uint16, force bool) error {
	return r.note("UnmapLUN", t, lun, force)
}
func (r *recorder) SetACL(_ context.Context, t string, list []string) (api.Target, error) {
	return aTarget, r.note("SetACL", t, list)
}
func (r *recorder) SetCHAP(_ context.Context, t string, a api.CHAPAccount) (api.Target, error) {
	return aTarget, r.note("SetCHAP", t, a)
}
func (r *recorder) DiscoveryCHAP(context.Context) (api.CHAP, error) {
	return api.CHAP{User: "d"}, r.note("DiscoveryCHAP")
}
func (r *recorder) SetDiscoveryCHAP(_ context.Context, a api.CHAPAccount) error {
	return r.note("SetDiscoveryCHAP", a)
}
func (r *recorder) Sessions(context.Context) ([]api.Session, error) {
	return []api.Session{aSession}, r.note("Sessions")
}
func (r *recorder) KillSession(_ context.Context, id string) error { return r.note("KillSession", id) }
func (r *recorder) Nodes(context.Context) ([]api.Node, error) {
	return []api.Node{aNode}, r.note("Nodes")
}
func (r *recorder) RemoveNode(_ context.Context, name string) error {
	return r.note("RemoveNode", name)
}
func (r *recorder) DrainNode(_ context.Context, name string, on bool) error {
	return r.note("DrainNode", name, on)
}
func (r *recorder) MaintainNode(_ context.Context, name string, on bool) (api.Maintenance, error) {
	return api.Maintenance{Node: name, On: on, Stops: []string{"a"}}, r.note("MaintainNode", name, on)
}
func (r *recorder) DrainBrick(_ context.Context, node string, brick uint32, on bool) error {
	return r.note("DrainBrick", node, brick, on)
}
func (r *recorder) ReplaceBrick(_ context.Context, x api.BrickReplacement) (api.BrickReplaced, error) {
	return api.BrickReplaced{Links: 3}, r.note("ReplaceBrick", x)
}
func (r *recorder) RemoveBrick(_ context.Context, node string, brick uint32) error {
	return r.note("RemoveBrick", node, brick)
}
func (r *recorder) Reload(context.Context) error               { return r.note("Reload") }
func (r *recorder) Rebalance(_ context.Context, on bool) error { return r.note("Rebalance", on) }
func (r *recorder) RebalanceNow(context.Context) error         { return r.note("RebalanceNow") }
func (r *recorder) Moves(context.Context) (api.Moves, error)   { return someMoves, r.note("Moves") }
func (r *recorder) ReportEnd(_ context.Context, name string, incarnation uint64) error {
	return r.note("ReportEnd", name, incarnation)
}
func (r *recorder) CreateToken(_ context.Context, x api.NewToken) (api.Token, error) {
	return aToken, r.note("CreateToken", x)
}
func (r *recorder) AccessTokens(context.Context) ([]api.Access, error) {
	return []api.Access{anAccess}, r.note("AccessTokens")
}
func (r *recorder) ChangeAccess(_ context.Context, n string, c api.AccessChange) (api.Access, error) {
	return anAccess, r.note("ChangeAccess", n, c)
}
func (r *recorder) CreateAccess(_ context.Context, x api.NewAccess) (api.Access, error) {
	return anAccess, r.note("CreateAccess", x)
}
func (r *recorder) Revoke(_ context.Context, x api.Revoke) (api.Revocation, error) {
	return api.Revocation{Revoked: true}, r.note("Revoke", x)
}
func (r *recorder) ChangeCluster(_ context.Context, c api.ClusterChange) (api.Cluster, error) {
	return api.Cluster{ID: "c"}, r.note("ChangeCluster", c)
}
func (r *recorder) RemoveAccessWith(_ context.Context, name string, x api.Removal) error {
	return r.note("RemoveAccessWith", name, x)
}
func (r *recorder) Links(context.Context) ([]api.Link, error) {
	return []api.Link{aLink}, r.note("Links")
}
func (r *recorder) AcceptLoss(_ context.Context, x api.AcceptLoss) (api.AcceptedLoss, error) {
	return api.AcceptedLoss{Nodes: x.Nodes}, r.note("AcceptLoss", x)
}
func (r *recorder) ForceLink(_ context.Context, id string, x api.ForceLink) error {
	return r.note("ForceLink", id, x)
}
func (r *recorder) Events(_ context.Context, after uint64) ([]api.Event, error) {
	return []api.Event{anEvent}, r.note("Events", after)
}
func (r *recorder) Cut(_ context.Context, on bool) error         { return r.note("Cut", on) }
func (r *recorder) Throttle(_ context.Context, rate int64) error { return r.note("Throttle", rate) }

// serve serves s on a socket and returns its path.
func serve(t *testing.T, s api.Service) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "admin.sock")
	l, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: Handler(s, "test", http.NotFoundHandler())}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	return path
}

// TestNothingLeftOpen checks that a client leaves no connection open. Programs may ask once a
// second, each time with a new client, and must not use up a node's descriptors.
func TestNothingLeftOpen(t *testing.T) {
	path := filepath.Join(t.TempDir(), "admin.sock")
	l, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	var kept atomic.Int64
	server := &http.Server{Handler: Handler(&recorder{}, "test", http.NotFoundHandler()), ConnState: func(_ net.Conn, s http.ConnState) {
		if s == http.StateIdle {
			kept.Add(1)
		}
	}}
	go server.Serve(l)
	for range 10 {
		if _, err := api.NewClient(path).Status(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	if err := server.Shutdown(context.Background()); err != nil {
		t.Fatal(err)
	}
	if n := kept.Load(); n > 0 {
		t.Errorf("%d connections were kept", n)
	}
}

// invocation is a call of a Service method, with its expected result.
type invocation struct {
	method string
	args   []any
	answer any
}

const odd = "na/me?x=1 %41"

// requests returns calls of all methods of Service.
func requests() []invocation {
	five, size, yes, name := uint16(5), uint64(1)<<63+512, true, odd
	account := api.CHAPAccount{User: "u", Secret: "s\x01ecret\"<&é", MutualUser: "m", MutualSecret: "t"}
	return []invocation{
		{"Status", nil, aStatus},
		{"Disks", nil, []api.Disk{aDisk}},
		{"Disk", []any{odd}, aDisk},
		{"CreateDisk", []any{api.NewDisk{Name: "data", Size: size, BlockSize: 4096, WriteBack: true,
			ReadOnly: true, Target: "t", LUN: &five, Initiators: []string{"a"}}}, aDisk},
		{"CreateDisk", []any{api.NewDisk{Name: "data", Size: size, NoExport: true}}, aDisk},
		{"ChangeDisk", []any{"data", api.DiskChange{Name: &name, Size: &size, Shrink: true, WriteBack: &yes, ReadOnly: &yes}}, aDisk},
		{"ChangeDisk", []any{"data", api.DiskChange{}}, aDisk},
		{"DrainNode", []any{odd, true}, nil},
		{"MaintainNode", []any{odd, true}, api.Maintenance{Node: odd, On: true, Stops: []string{"a"}}},
		{"DrainNode", []any{"n1", false}, nil},
		{"DrainBrick", []any{odd, uint32(3), true}, nil},
		{"ReplaceBrick", []any{api.BrickReplacement{Old: "/a", New: "/b", AcceptLoss: true}}, api.BrickReplaced{Links: 3}},
		{"RemoveBrick", []any{odd, uint32(0)}, nil},
		{"Reload", nil, nil},
		{"Rebalance", []any{true}, nil},
		{"RebalanceNow", nil, nil},
		{"Scrub", nil, aScrub},
		{"ScrubNow", nil, aScrub},
		{"Trash", nil, aTrash},
		{"SetTrash", []any{api.TrashChange{Keep: 60}}, aTrash},
		{"TrashEntries", nil, aTrashEntries},
		{"RestoreTrash", []any{"data~1", api.Restore{As: "data2"}}, api.Restored{Disk: "data2"}},
		{"EmptyTrash", []any{"data~1"}, anEmptied},
		{"EmptyTrash", []any{""}, anEmptied},
		{"ChangeScrub", []any{api.ScrubChange{Every: new(uint32)}}, aScrub},
		{"Space", nil, aSpace},
		{"SealDisk", []any{"data"}, aSealing},
		{"Sealing", []any{"data"}, aSealing},
		{"Moves", nil, someMoves},
		{"DeleteDisk", []any{"data", api.DeleteDisk{Force: true}}, nil},
		{"DeleteDisk", []any{"data", api.DeleteDisk{Snapshots: true, Permanently: true}}, nil},
		{"FindSnapshots", []any{api.SnapshotSearch{Name: aSnapshot.Name, Cut: aSnapshot.Cut}}, []api.Snapshot{aSnapshot}},
		{"Snapshots", []any{""}, []api.Snapshot{aSnapshot}},
		{"Snapshots", []any{odd}, []api.Snapshot{aSnapshot}},
		{"Snapshot", []any{odd, odd}, aSnapshot},
		{"CreateSnapshots", []any{api.NewSnapshots{Disks: []string{"a", "b"}, Name: "n", Labels: map[string]string{"k": "v="}}}, []api.Snapshot{aSnapshot}},
		{"DeleteSnapshot", []any{odd, odd}, nil},
		{"Schedules", nil, []api.Schedule{aSchedule}},
		{"SetSchedule", []any{api.Schedule{Name: "nightly", Disks: []string{"data"}, Every: 86400, Keep: api.Keep{Daily: 7}}}, aSchedule},
		{"DeleteSchedule", []any{odd}, nil},
		{"RollBack", []any{odd, api.Rollback{Snapshot: "s", KeepAs: "k", Force: true}}, aDisk},
		{"Targets", nil, []api.Target{aTarget}},
		{"Target", []any{"iqn.2026-11.petal:a"}, aTarget},
		{"CreateTarget", []any{"iqn.2026-11.petal:a"}, aTarget},
		{"DeleteTarget", []any{"iqn.2026-11.petal:a", true}, nil},
		{"Logins", []any{odd}, []api.Login{{Initiator: "a host", Node: "n2"}}},
		{"MapLUN", []any{"t", &five, "data"}, aTarget},
		{"MapLUN", []any{"t", (*uint16)(nil), "data"}, aTarget},
		{"UnmapLUN", []any{"t", five, true}, nil},
		{"SetACL", []any{"t", []string{"a", "b"}}, aTarget},
		{"SetACL", []any{"t", []string{}}, aTarget},
		{"SetCHAP", []any{"t", account}, aTarget},
		{"SetCHAP", []any{"t", api.CHAPAccount{}}, aTarget},
		{"MapLUN", []any{"t", &five, "data", "a", "b"}, aTarget},
		{"MaskLUN", []any{odd, five, []string{"a"}}, aTarget},
		{"MaskLUN", []any{"t", five, []string{}}, aTarget},
		{"LimitTarget", []any{odd, api.TargetLimits{Subnets: &[]string{"192.0.2.0/24"}, PortalGroups: &[]uint16{}}}, aTarget},
		{"RenameTarget", []any{odd, api.Rename{Name: "u", Force: true}}, aTarget},
		{"SetCHAPUser", []any{"t", odd, account}, aTarget},
		{"ClearCHAP", []any{odd}, aTarget},
		{"Groups", nil, []api.Group{aGroup}},
		{"ChangeGroup", []any{odd, api.GroupChange{Add: []string{"a"}, Remove: []string{"b"}}}, aGroup},
		{"DeleteGroup", []any{odd}, nil},
		{"ShareDisk", []any{odd, []string{"a"}}, aShare},
		{"DiscoveryCHAP", nil, api.CHAP{User: "d"}},
		{"SetDiscoveryCHAP", []any{account}, nil},
		{"Sessions", nil, []api.Session{aSession}},
		{"AllSessions", nil, []api.NodeSession{{Node: "n2", Session: aSession}}},
		{"Activity", nil, anActivity},
		{"KillSession", []any{"7"}, nil},
		{"Nodes", nil, []api.Node{aNode}},
		{"RemoveNode", []any{odd}, nil},
		{"ReportEnd", []any{"n2", uint64(7)}, nil},
		{"CreateToken", []any{api.NewToken{Seconds: 60, Uses: 3}}, aToken},
		{"CreateToken", []any{api.NewToken{}}, aToken},
		{"AccessTokens", nil, []api.Access{anAccess}},
		{"ChangeAccess", []any{"ci", api.AccessChange{Quota: new(uint64(1 << 40))}}, anAccess},
		{"CreateAccess", []any{api.NewAccess{Name: "ci", Role: api.Operator, Seconds: 60}}, anAccess},
		{"RemoveAccessWith", []any{odd, api.Removal{}}, nil},
		{"RemoveAccessWith", []any{odd, api.Removal{MadeTokens: api.KeepMade}}, nil},
		{"Revoke", []any{api.Revoke{Confirm: true}}, api.Revocation{Revoked: true}},
		{"ChangeCluster", []any{api.ClusterChange{TimeScale: 2.5}}, api.Cluster{ID: "c"}},
		{"Links", nil, []api.Link{aLink}},
		{"AcceptLoss", []any{api.AcceptLoss{Nodes: []string{"n2"}, DryRun: true}}, api.AcceptedLoss{Nodes: []string{"n2"}}},
		{"ForceLink", []any{"1.3", api.ForceLink{Node: "n2", AcceptLoss: true}}, nil},
		{"Events", []any{uint64(7)}, []api.Event{anEvent}},
		{"Throttle", []any{int64(1 << 20)}, nil},
		{"Cut", []any{true}, nil},
	}
}

// TestRoundTrip checks that the arguments and results of every Service method pass unchanged through the client,
// the socket and the handler.
func TestRoundTrip(t *testing.T) {
	ctx, r := context.Background(), &recorder{}
	c := api.NewClient(serve(t, r))
	for _, x := range requests() {
		in := []reflect.Value{reflect.ValueOf(ctx)}
		for _, a := range x.args {
			in = append(in, reflect.ValueOf(a))
		}
		out := reflect.ValueOf(c).MethodByName(x.method).Call(in)
		if err := out[len(out)-1].Interface(); err != nil {
			t.Errorf("%s%v: %v", x.method, x.args, err)
			continue
		}
		if r.called != x.method {
			t.Errorf("%s arrived as %s", x.method, r.called)
		}
		if diff := cmp.Diff(x.args, r.args); diff != "" {
			t.Errorf("%s: arguments (-sent +arrived):\n%s", x.method, diff)
		}
		if x.answer != nil {
			if diff := cmp.Diff(x.answer, out[0].Interface()); diff != "" {
				t.Errorf("%s: answer (-given +got):\n%s", x.method, diff)
			}
		}
	}
	if n := reflect.TypeFor[api.Service]().NumMethod(); n != 70 {
		t.Errorf("Service has %d methods; the list above was written for 70", n)
	}
}

// warner is a Service that adds a warning to its answers.
type warner struct{ recorder }

func (w *warner) CreateTarget(ctx context.Context, _ string) (api.Target, error) {
	api.Warn(ctx, "n2 says \"é\"\n")
	api.Warn(ctx, "and n3, nothing")
	return aTarget, nil
}

func (w *warner) DeleteTarget(ctx context.Context, _ string, _ bool) error {
	api.Warn(ctx, "gone, but")
	return nil
}

// TestWarnings checks that warnings arrive together with the answer.
func TestWarnings(t *testing.T) {
	var got []string
	c := api.NewClient(serve(t, &warner{}))
	c.OnWarning = func(text string) { got = append(got, text) }
	if a, err := c.CreateTarget(t.Context(), "x"); err != nil || a.Name != aTarget.Name {
		t.Errorf("%+v, %v", a, err)
	}
	if err := c.DeleteTarget(t.Context(), "x", true); err != nil {
		t.Error(err)
	}
	if diff := cmp.Diff([]string{"n2 says \"é\"\n", "and n3, nothing", "gone, but"}, got); diff != "" {
		t.Error(diff)
	}
}

// newcomer is the Service of a node that has not heard from its cluster yet.
type newcomer struct {
	recorder
	settled int
}

func (n *newcomer) Settled(context.Context) { n.settled++ }

// TestChangesWait checks that changes wait until the node has heard from its cluster, and that reads do not.
func TestChangesWait(t *testing.T) {
	n := &newcomer{}
	c := api.NewClient(serve(t, n))
	if _, err := c.Status(t.Context()); err != nil || n.settled != 0 {
		t.Errorf("a read: waited %d times, %v", n.settled, err)
	}
	if _, err := c.CreateDisk(t.Context(), api.NewDisk{Name: "data", Size: 1 << 20}); err != nil || n.settled != 1 || n.called != "CreateDisk" {
		t.Errorf("a change: waited %d times, %v", n.settled, err)
	}
}

// TestErrors checks that an *api.Error arrives with its kind and hint, and any other error as Internal.
func TestErrors(t *testing.T) {
	ctx, r := context.Background(), &recorder{}
	c := api.NewClient(serve(t, r))
	for _, kind := range []api.Kind{api.Invalid, api.NotFound, api.Exists, api.InUse, api.NoSpace,
		api.Unavailable, api.Internal, api.Unauthorized, api.Forbidden} {
		r.err = &api.Error{Kind: kind, Message: "disk \"x\": no", Advice: "do this"}
		_, err := c.Disk(ctx, "x")
		if diff := cmp.Diff(r.err, err); diff != "" {
			t.Errorf("%s (-sent +arrived):\n%s", kind, diff)
		}
	}
	r.err = errors.New("disk on fire")
	err := c.DeleteDisk(ctx, "x", api.DeleteDisk{})
	if e, ok := errors.AsType[*api.Error](err); !ok || e.Kind != api.Internal || !strings.Contains(e.Message, "disk on fire") {
		t.Errorf("%#v", err)
	}
}

// TestRefused checks that a request that does not fit the types is refused before it reaches
// Service.
func TestRefused(t *testing.T) {
	r := &recorder{}
	path := serve(t, r)
	for _, x := range []struct{ method, path, body string }{
		{"POST", "/v1/disks", `{`},
		{"POST", "/v1/disks", `{"size": 1}`},
		{"POST", "/v1/snapshots", `{"disks": []}`},
		{"POST", "/v1/disks", `{"name": "a", "size": -1}`},
		{"POST", "/v1/disks", `{"name": "a", "size": 1, "sise": 2}`},
		{"POST", "/v1/targets/t/luns", `{"disk": "a", "lun": 256}`},
		{"DELETE", "/v1/targets/t/luns/-1", ``},
		{"DELETE", "/v1/disks/a?force=maybe", ``},
		{"GET", "/v1/nothing", ``},
		{"POST", "/v1/disks", `{"name": "` + strings.Repeat("a", maxBody) + `"}`},
	} {
		status, body := request(t, path, x.method, x.path, x.body)
		if status < 400 || status >= 500 || r.called != "" {
			t.Errorf("%s %s %.60s: status %d, reached %q, %.200s", x.method, x.path, x.body, status, r.called, body)
		}
		r.called = ""
	}
}

func request(t *testing.T, socket, method, path, body string) (status int, answer string) {
	t.Helper()
	c := http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return net.Dial("unix", socket) },
		DisableKeepAlives: true}}
	req, err := http.NewRequest(method, "http://petal"+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

// TestDocuments checks that the API description exists, and that the features of huma that would
// load scripts from the internet or add links to answers are off.
func TestDocuments(t *testing.T) {
	path := serve(t, &recorder{})
	status, text := request(t, path, "GET", "/openapi.json", "")
	var doc struct{ Paths map[string]any }
	if err := json.Unmarshal([]byte(text), &doc); status != 200 || err != nil || len(doc.Paths) < 10 {
		t.Errorf("/openapi.json: %d, %v, %d paths", status, err, len(doc.Paths))
	}
	if status, _ := request(t, path, "GET", "/docs", ""); status != 404 {
		t.Errorf("/docs: %d", status)
	}
	if _, text := request(t, path, "GET", "/v1/status", ""); strings.Contains(text, "$schema") {
		t.Errorf("a $schema link in %s", text)
	}
	if status, _ := request(t, path, "GET", "/debug/pprof/cmdline", ""); status != 200 {
		t.Errorf("/debug/pprof/cmdline: %d", status)
	}
}

// TestSocket checks the socket's mode, a path longer than a socket address, a socket left by a
// dead process, a socket in use, and a file in the way.
func TestSocket(t *testing.T) {
	dir := filepath.Join(t.TempDir(), strings.Repeat("long", 40))
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "admin.sock")
	l, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 || info.Mode()&fs.ModeSocket == 0 {
		t.Errorf("%v, %v", info.Mode(), err)
	}
	go http.Serve(l, Handler(&recorder{}, "test", http.NotFoundHandler()))
	if _, err := api.NewClient(path).Status(context.Background()); err != nil {
		t.Errorf("through a long path: %v", err)
	}
	if _, err := Listen(path); err == nil || err.(*api.Error).Kind != api.InUse {
		t.Errorf("a second node on the socket: %v", err)
	}
	l.Close() // leaves the socket, as a crash does
	l, err = Listen(path)
	if err != nil {
		t.Fatalf("socket left behind: %v", err)
	}
	l.Close()
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, []byte("precious"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Listen(file); err == nil {
		t.Error("a file was taken for a socket")
	}
	if text, _ := os.ReadFile(file); string(text) != "precious" {
		t.Error("a file was overwritten")
	}
	_, err = api.NewClient(filepath.Join(dir, "none")).Status(context.Background())
	if e, ok := errors.AsType[*api.Error](err); !ok || e.Kind != api.Unreachable || e.Advice == "" {
		t.Errorf("no node: %#v", err)
	}
}
