package cli

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestMaintenanceWaits(t *testing.T) {
	type phase = map[string]string
	nodes := func(n2 string) phase {
		return phase{"/v1/nodes": `[{"name":"n1","state":"up","vote":"voter","needed":true},{"name":"n2","vote":"voter",` + n2 + `}]`}
	}
	disk := func(state, code, risk string) phase {
		p := nodes(`"state":"up"`)
		p["/v1/status"] = `{"unhealthy":[{"disk":"d","health":{"state":"` + state + `","risks":[{"node":"` + risk + `"}],
			"conditions":[{"code":"` + code + `","subject":{"name":"n2"},"message":"n2 is copying"}]}}]}`
		p["/v1/nodes/n1/maintenance"] = `{"node":"n1","on":true,"stops":["d"]}`
		return p
	}
	var (
		off      = phase{"/v1/sync": `{"kind":"unreachable","message":"no node answers"}`}
		noQuorum = phase{"/v1/sync": `{"kind":"unavailable","message":"no quorum"}`}
		down     = nodes(`"state":"down","maintenance":true`)
		silent   = nodes(`"state":"up","silent":true`)
		aside    = nodes(`"state":"up","set_aside":true`)
		voting   = phase{"/v1/nodes": `[{"name":"n1","state":"down","set_aside":true,"vote":"voter","needed":true},{"name":"w","state":"down","vote":"voter"}]`}
		copying  = disk("degraded", "node-catching-up", "n1")
		inUse    = phase{"/v1/cluster/sessions": `[{"target":"t","initiator":"iqn.web"}]`}
		busy     = phase{"/v1/nodes": down["/v1/nodes"], "/v1/cluster/sessions": inUse["/v1/cluster/sessions"]}
		dead     = nodes(`"state":"down"`)
	)
	for20m := func(p phase) []phase { return slices.Repeat([]phase{p}, 120) }
	for _, c := range []struct {
		line   string
		phases []phase
		status int
		after  time.Duration
		says   string
	}{
		{"n1 on", nil, exitOK, 0, "all disks stay available"},
		{"n1 on", []phase{silent, busy, copying}, exitOK, 30 * time.Second, "waiting: n2 is copying, so disk d depends on n1"},
		{"n1 on --timeout 5s", []phase{down}, exitFailed, 5 * time.Second, "has not begun after 5s: node n2 is down, so the quorum depends on n1"},
		{"n1 on --no-wait", []phase{copying}, exitOK, 0, "reason: n2 is copying"},
		{"n2 on", []phase{down}, exitOK, 0, "is in maintenance"},

		// A node that is set aside is up for a few more seconds. Then it is down, but still votes.
		{"n1 on", []phase{aside, dead}, exitOK, 20 * time.Second, "waiting: node n2 is set aside\n"},
		{"n2 on", []phase{aside}, exitOK, 0, "is in maintenance"},
		{"n1 on", []phase{voting}, exitOK, 10 * time.Second, "waiting: node w is down, so the quorum depends on n1"},
		{"n2 off --wait", []phase{aside}, exitOK, 10 * time.Second, "has ended"},

		// Scripts for petal 0.3 do not hang if a node is dead, or while they power the cluster off.
		{"n1 on", for20m(dead), exitOK, 15 * time.Minute, "is in maintenance"},
		{"n1 on --wait", for20m(dead), exitOK, 20 * time.Minute, "is in maintenance"},
		{"n1 on", append(for20m(copying), dead), exitOK, 20*time.Minute + 10*time.Second, "is in maintenance"},
		{"n1 on", []phase{silent, down}, exitOK, 10 * time.Second, "is in maintenance"},

		// Waiting would change nothing, and errors keep their exit statuses.
		{"n1 on", []phase{disk("degraded", "data-lost", "n1")}, exitOK, 0, "reason: they have only one copy"},
		{"n1 on", []phase{disk("degraded", "node-catching-up", "n3")}, exitOK, 0, "is in maintenance"},
		{"n1 on", []phase{nodes(`"state":"up","maintenance":true`)}, exitOK, 0, "is in maintenance"},
		{"n1 on", []phase{off}, exitUnreachable, 0, "no node answers"},
		{"n1 on", []phase{noQuorum}, exitUnavailable, 0, "no quorum"},

		{"n2 off", []phase{down}, exitOK, 0, "has ended\nnode n2 is down; run `petal cluster wait`"},
		{"n2 off", []phase{copying}, exitOK, 0, "has ended\nn2 is copying; run `petal cluster wait`"},
		{"n2 off --wait", []phase{off, down, copying}, exitOK, 30 * time.Second, "has ended"},

		{"all on", []phase{down}, exitOK, 0, "you can shut them down now"},
		{"all on", []phase{inUse}, exitOK, 0, "do not shut them down while iqn.web is logged in"},
		{"all on", []phase{{"/v1/nodes": `[{"name":"all","state":"up"}]`}}, exitOK, 0, "all disks stay available"},
		{"all off", []phase{off, noQuorum, silent, down, disk("unavailable", "", ""), copying}, exitOK, 50 * time.Second, "you can start the hosts"},
		{"all off --timeout 5s", []phase{down}, exitFailed, 5 * time.Second, "has not ended after 5s: node n2 is not up"},
		{"all off --no-wait", []phase{down}, exitOK, 0, "the maintenance of all nodes has ended"},
	} {
		inVirtualTime(t, func(t *testing.T) {
			var out strings.Builder
			began := time.Now()
			status := RunAt(phases(c.phases...), strings.Fields("petal node maintenance "+c.line), nil, &out, &out)
			if took := time.Since(began); status != c.status || took != c.after || !strings.Contains(out.String(), c.says) {
				t.Errorf("%q, %v: exit status %d after %v; want %d after %v, and %q\n%s", c.line, c.phases, status, took, c.status, c.after, c.says, &out)
			}
		})
	}
}
