package setup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"petal/appliance/config"
)

// setupOf04 is a petal.toml as petal 0.4 wrote it. The checksum in its first line is that of another text.
const setupOf04 = "# Written by petal setup, e93453c2. `petal node config example` explains every key." + `

[node]
dir = "/var/lib/petal"

[cluster]
listen = "192.0.2.11:3259"
initial_trash = "24h"

[[portal]]
listen = "192.0.2.11:3260"

[[brick]]
path = "/var/lib/petal/disk1"

[[brick]]
path = "/var/lib/petal/disk2"
class = "hdd"

[admin]
socket = "/run/petal/admin.sock"
`

// TestEditsOfPetalAreNotByHand checks that setup accepts and keeps what other commands have written to petal.toml, and that it
// names the edits that it would drop.
func TestEditsOfPetalAreNotByHand(t *testing.T) {
	good := func(text string, err error) string {
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	added := good(config.AddBrick("", setupOf04, config.Brick{Path: "/srv/#3", Journal: config.DefaultJournal, Capacity: 5 << 30, JournalPath: "/ssd"}))
	for name, c := range map[string]struct{ text, keeps, refusal string }{
		"drive add":    {text: added, keeps: "path = \"/srv/#3\"\njournal_path = \"/ssd\"\ncapacity = \"5GiB\""},
		"drive remove": {text: good(config.DropBrick("", setupOf04, "/var/lib/petal/disk1")), keeps: `class = "hdd"`},
		"node config peers": {text: good(config.SetPeers("", added, []string{"192.0.2.12:3259", "192.0.2.13:3259"})),
			keeps: `peers = ["192.0.2.12:3259", "192.0.2.13:3259"]`},
		"the package's file": {text: good(config.AddBrick("", "[node]\n", config.Brick{Path: "/srv/second"})), keeps: "/srv/second"},
		"a key":              {text: added + "[log]\nlevel = \"debug\"\n", refusal: "log.level"},
		"a value":            {text: strings.Replace(added, "24h", "48h", 1), refusal: "cluster.initial_trash"},
		"a portal's group":   {text: strings.Replace(added, "[[portal]]", "[[portal]]\ngroup = 2", 1), refusal: "portal"},
		"a comment":          {text: strings.Replace(added, `"hdd"`, `"hdd" # in "bay 2"`, 1), refusal: "comments"},
	} {
		conf, err := config.Parse("", c.text)
		if err != nil {
			t.Fatal(err)
		}
		f, o := aMachine(), &Options{Hosts: []string{"192.0.2.11:3260"}, Admin: "192.0.2.11:3261"}
		f.config, f.bricks, f.member = c.text, conf.Bricks, true
		o.recall(f)
		steps, err := planSetup(f, o)
		if c.refusal != "" {
			if err == nil || !strings.Contains(err.Error(), "edited by hand") || !strings.Contains(err.Error(), c.refusal) {
				t.Errorf("%s: %v, want a refusal that names %s", name, err, c.refusal)
			}
		} else if !slices.ContainsFunc(steps, func(s step) bool { return s.writes.path == nextConfig && strings.Contains(s.input, c.keeps) }) {
			t.Errorf("%s: the new file lacks %s; error %v", name, c.keeps, err)
		}
	}
}

// TestNoEditIsLost replaces and undoes a petal.toml several times. Each edit must remain in some copy, and undo must restore the
// first file.
func TestNoEditIsLost(t *testing.T) {
	m, _ := imageMachine(t)
	run := m.run
	m.run = func(ctx context.Context, input string, words ...string) (string, error) {
		if words[0] == "lsblk" {
			return `{"blockdevices": []}`, nil
		}
		return run(ctx, input, words...)
	}
	apply := func(o *Options, plan func(*facts, *Options) ([]step, error)) {
		t.Helper()
		f, err := m.inspect(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		f.systemd = false
		steps, err := plan(f, o)
		if err == nil {
			err = m.apply(t.Context(), steps, func(string) {})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	const rounds = 8
	file := m.root + config.DefaultFile
	for i := range rounds {
		apply(&Options{Role: RoleSingle, Hosts: []string{fmt.Sprintf("192.0.2.11:%d", 3260+i)}, ReplaceConfig: true}, planSetup)
		text, _ := os.ReadFile(file)
		if err := os.WriteFile(file, fmt.Appendf(text, "# edit %d\n", i), 0o640); err != nil {
			t.Fatal(err)
		}
		if i%4 == 3 {
			apply(&Options{}, func(f *facts, _ *Options) ([]step, error) { return planUndo(f, m.exists, "") })
		}
	}
	var copies string
	names, _ := filepath.Glob(file + ".*")
	for _, name := range names {
		text, _ := os.ReadFile(name)
		copies += string(text)
	}
	for i := range rounds {
		if !strings.Contains(copies, fmt.Sprintf("# edit %d\n", i)) {
			t.Errorf("edit %d is in none of %q", i, names)
		}
	}
	if text, err := os.ReadFile(file); string(text) != "[node]\n" {
		t.Errorf("after undo petal.toml is %q, %v", text, err)
	}
}
