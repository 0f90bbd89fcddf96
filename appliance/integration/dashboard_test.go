package integration

import (
	"context"
	"fmt"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/tools/testenv"
)

func (d *demo) dashboard(node int) string { return fmt.Sprintf("127.0.2.%d:%d", node, d.port) }

// browse starts a browser and logs in as an admin at the first node, as a person does.
func (d *demo) browse(logs object) *browser {
	d.t.Helper()
	b := startBrowser(d.t, d.dashboard(1), logs)
	b.open("/")
	b.fill("Access token", d.token("tester"))
	b.choose("Log in with the token")
	b.says("h1", "Overview")
	return b
}

func (d *demo) token(name string) string {
	d.t.Helper()
	a, err := d.clientOf(1).CreateAccess(context.Background(), api.NewAccess{Name: name, Role: api.Admin})
	if err != nil {
		d.t.Fatal(err)
	}
	return a.Token
}

func (b *browser) hasNoComplaints(where string) {
	b.t.Helper()
	if list := b.complaints(); len(list) > 0 {
		b.t.Errorf("%s: %q", where, list)
	}
}

// TestDashboardTellsOfDeath checks that an open page reports a dead or hung node and what to do, even if that
// node serves the page. The delay is checked only in make soak, on an idle machine.
func TestDashboardTellsOfDeath(t *testing.T) {
	testenv.Long(t)
	testenv.Timed(t)
	d := startDemo(t, t.TempDir(), "--nodes", "3", "--size", "64MiB", "--unsupervised", "--scale", testenv.Scale("2", "1"))
	b := d.browse(watched)
	for _, c := range []struct {
		what, undo  string
		node        int
		where, says string
	}{{"kill", "start", 3, "#alarm", "network of n3"}, {"pause", "resume", 2, "#alarm", "network of n2"},
		{"pause", "resume", 1, "#lost", "n1, which serves this page"}, {"kill", "", 1, "#lost", "n1, which serves this page"}} {
		if !testenv.Full() && c.what == "pause" {
			continue
		}
		b.says(".title", "All is well")
		b.until("!document.body.classList.contains('lost') && document.querySelectorAll('#lost a').length == 2")
		began := time.Now()
		d.play(c.what, c.node)
		b.says(c.where, c.says)
		took := time.Since(began)
		b.says(c.where, "systemctl start petal")
		b.shoot(fmt.Sprintf("%s-%d", c.what, c.node))
		if t.Logf("%s %d: told after %v", c.what, c.node, took.Round(time.Millisecond)); testenv.Soaking() && took > 2*time.Second {
			t.Errorf("%s %d: that is more than 2 s", c.what, c.node)
		}
		if c.undo != "" {
			d.play(c.undo, c.node)
		}
	}
	b.until("document.querySelector('#lost a').href == arguments[0]", "https://"+d.dashboard(2)+"/ui/")
}
