package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/phrase"
	"petal/tools/testenv"
)

// aMachine returns the facts of a machine with systemd, the package and five drives.
func aMachine() *facts {
	return &facts{
		user: "petal", systemd: true, config: "[node]\n", fstab: "UUID=1 / ext4 defaults 0 1\n", addresses: []string{"192.0.2.11"},
		uuid: func() string { return "NEW" },
		devices: []device{
			{Path: "/dev/sda", Type: "disk", Size: "1000000000000", signatures: []signature{{Type: "gpt"}},
				Children: []device{{Path: "/dev/sda1", Type: "part", Mounted: "/", signatures: []signature{{Type: "ext4"}}}}},
			{Path: "/dev/sdb", Type: "disk", Size: "1000000000000", Serial: "EMPTY"},
			{Path: "/dev/sdc", Type: "disk", Size: "1000000000000", Serial: "FULL", signatures: []signature{{Type: "xfs", Label: "photos"}}},
			{Path: "/dev/sdd", Type: "disk", Size: "1000000000000", Serial: "OURS", signatures: []signature{{Type: "xfs", Label: brickLabel, UUID: "OLD"}}},
			{Path: "/dev/sde", Type: "disk", Size: "1000000000000", Serial: "RAID", Children: []device{{Path: "/dev/md0", Type: "raid1"}}},
		},
	}
}

// started changes the facts to those of a machine whose service was started before setup.
func started(f *facts) {
	f.running, f.unused, f.bricks, f.onSystem = true, true, []config.Brick{{Path: DefaultBrick}}, []string{DefaultBrick}
}

// TestSetupAsksAfterStart checks that setup shows and asks where the data goes although the node has a brick.
func TestSetupAsksAfterStart(t *testing.T) {
	for _, c := range []struct {
		unused        bool
		answer, disks string
		discards      bool
	}{
		{true, "", "/dev/sdb", true},
		{true, DefaultBrick, "", false},
		{true, DefaultBrick + "/ /dev/sdb", "/dev/sdb", false},
		{false, "", "", false},
		{false, "/dev/sdb", "/dev/sdb", false},
	} {
		f, o, asked := aMachine(), Options{}, false
		started(f)
		f.unused = c.unused
		err := o.interview(f, func(question, fallback string) (string, error) {
			if strings.Contains(question, DefaultBrick+" (on the system drive)") && strings.Contains(question, "/dev/sdb") {
				asked = true
				return cmp.Or(c.answer, fallback), nil
			}
			return fallback, nil
		})
		if err != nil || !asked || strings.Join(o.Disks, " ") != c.disks || o.Dir != "" || o.discards(f) != c.discards {
			t.Errorf("%+v: asked %v, %+v, %v", c, asked, o, err)
		}
	}
	f, o := aMachine(), Options{}
	started(f)
	if err := o.assume(f, true); err != nil || len(o.Disks) > 0 || o.Admin != "" || o.discards(f) {
		t.Errorf("--yes takes a disk or opens the dashboard: %+v, %v", o, err)
	}
}

// TestPlanSetup checks what setup does or refuses on various machines. Each case lists only the programs that
// matter for it.
func TestPlanSetup(t *testing.T) {
	hosts := []string{"192.0.2.11:3260"}
	changed := func(f *facts) { f.config = "[log]\nlevel = \"debug\"\n" }
	for _, c := range []struct {
		name    string
		machine func(*facts)
		wish    Options
		has     []string // in this order
		hasNot  string
		err     string
	}{
		{name: "an empty disk", wish: Options{Role: RoleNew, Nodes: "192.0.2.11:3259", Disks: []string{"/dev/sdb"}},
			has: []string{"mkfs.ext4 -q -m 0 -L petal-brick -U NEW /dev/sdb", "tee -a /etc/fstab", "mount /var/lib/petal/disk1",
				"config check", "petal cluster init", "cp -a", "mv -f", "systemctl enable --now petal"}, hasNot: "wipefs"},
		{name: "xfs, if it is installed", machine: func(f *facts) { f.xfs = true },
			wish: Options{Role: RoleSingle, Disks: []string{"EMPTY"}}, has: []string{"mkfs.xfs"}, hasNot: "cluster init"},
		{name: "two disks", wish: Options{Role: RoleSingle, Disks: []string{"/dev/sdb", "/dev/sdd"}},
			has: []string{"mount /var/lib/petal/disk1", "mount /var/lib/petal/disk2"}},
		{name: "a disk with data", wish: Options{Disks: []string{"/dev/sdc"}}, err: `not empty: xfs "photos"`},
		{name: "a disk with data by its serial number", wish: Options{Disks: []string{"FULL"}}, err: `not empty: xfs "photos"`},
		{name: "consent for another disk", wish: Options{Disks: []string{"EMPTY", "FULL"}, Erase: []string{"EMPTY"}}, err: "not empty"},
		{name: "consent for a disk that is not chosen", wish: Options{Disks: []string{"EMPTY"}, Erase: []string{"FULL"}}, err: "--erase FULL"},
		{name: "consent for a disk in use", wish: Options{Disks: []string{"RAID"}, Erase: []string{"RAID"}}, err: "in use"},
		{name: "a disk with data, and consent", wish: Options{Role: RoleSingle, Disks: []string{"FULL"}, Erase: []string{"/dev/sdc"}},
			has: []string{"wipefs --all /dev/sdc", "mkfs.ext4"}},
		{name: "the system's disk", wish: Options{Disks: []string{"/dev/sda"}}, err: "in use: /dev/sda1 is mounted at /"},
		{name: "the system's partition", wish: Options{Disks: []string{"/dev/sda1"}}, err: "in use: mounted at /"},
		{name: "a disk of a RAID", wish: Options{Disks: []string{"RAID"}}, err: "in use: part of /dev/md0"},
		{name: "no such disk", wish: Options{Disks: []string{"/dev/sdz"}}, err: "there is no drive /dev/sdz"},
		{name: "an existing brick", wish: Options{Role: RoleSingle, Disks: []string{"OURS"}}, has: []string{"mount /var/lib/petal/disk1"}, hasNot: "mkfs"},
		{name: "join", wish: Options{Role: RoleJoin, Token: "T", Nodes: "192.0.2.11:3259", Dir: "/srv/petal"},
			has:    []string{"install -d -o petal -g petal -m 700 /srv/petal", "node join --config /etc/petal/petal.toml.setup --token -", dropIn},
			hasNot: "cluster init"},
		{name: "a member does not join again", machine: func(f *facts) { f.member = true },
			wish: Options{Role: RoleJoin, Token: "T", Nodes: "192.0.2.11:3259", Dir: "/srv/petal"}, has: []string{"mv -f"}, hasNot: "join"},
		{name: "a running node stops first", machine: func(f *facts) { f.running = true }, wish: Options{Role: RoleSingle, Dir: "/var/lib/petal/b"},
			has: []string{"systemctl stop petal", "mv -f", "systemctl enable --now petal"}},
		{name: "without systemd", machine: func(f *facts) { f.systemd = false },
			wish: Options{Role: RoleSingle, Dir: "/var/lib/petal/b"}, has: []string{"mv -f"}, hasNot: "systemctl"},
		{name: "existing bricks stay", machine: func(f *facts) { f.bricks = []config.Brick{{Path: "/var/lib/petal/brick"}} },
			wish: Options{Role: RoleSingle, Disks: []string{"EMPTY"}},
			has:  []string{"touch /var/lib/petal/disk1/creating", "path = \"/var/lib/petal/brick\"", "path = \"/var/lib/petal/disk1\""}},
		{name: "an unused node is replaced", machine: started, wish: Options{Role: RoleSingle, Disks: []string{"EMPTY"}},
			has: []string{"systemctl stop petal", "--unused-node discard", "mkfs", "path = \"/var/lib/petal/disk1\""}, hasNot: DefaultBrick},
		{name: "an unused node stays if no place is named", machine: started, wish: Options{Role: RoleSingle}, has: []string{DefaultBrick}, hasNot: "discard"},
		{name: "an unused node stays if its place is named", machine: started, wish: Options{Role: RoleSingle, Dir: DefaultBrick}, hasNot: "discard"},
		{name: "a temporary directory", wish: Options{Role: RoleSingle, Dir: "/var/tmp/petal"}, err: "temporary directory"},
		{name: "a temporary directory without systemd", machine: func(f *facts) { f.systemd = false }, wish: Options{Role: RoleSingle, Dir: "/tmp/petal"}},
		{name: "a directory in memory", machine: func(f *facts) { f.inMemory = errors.New("in memory") }, wish: Options{Dir: "/run/petal"}, err: "in memory"},
		{name: "a directory out of reach", machine: func(f *facts) { f.inaccessible = "/root" }, wish: Options{Dir: "/root/petal"}, err: "may not enter /root"},
		{name: "a directory with files", machine: func(f *facts) { f.entries = []string{"letters"} },
			wish: Options{Dir: "/srv"}, err: "/srv is not empty: letters"},
		{name: "an edited petal.toml", machine: changed, wish: Options{Role: RoleSingle, Dir: "/srv/petal"}, err: "edited by hand"},
		{name: "an edited petal.toml, replaced", machine: changed, wish: Options{Role: RoleSingle, Dir: "/srv/petal", ReplaceConfig: true},
			has: []string{"cp -a /etc/petal/petal.toml /etc/petal/petal.toml.before-setup", "mv -f"}},
		{name: "a replacement finds its drives", machine: started, wish: Options{Role: RoleJoin, Token: "T", Nodes: "192.0.2.11:3259", Replace: "n3"},
			has: []string{"systemctl stop petal", "--unused-node discard", "UUID=OLD", "mount /var/lib/petal/disk1", `name = "n3"`,
				"chown -R -h petal:petal /var/lib/petal/disk1", "--replace n3 --token -", "mv -f"}, hasNot: "mkfs"},
		{name: "a replacement with a named drive", wish: Options{Role: RoleJoin, Nodes: "192.0.2.11:3259", Replace: "n3", Name: "n4", Disks: []string{"EMPTY"}},
			has: []string{"mkfs", `name = "n4"`, "--replace n3"}, hasNot: "UUID=OLD"},
		{name: "a stopped member replaces itself", machine: func(f *facts) { f.member = true },
			wish: Options{Role: RoleJoin, Nodes: "192.0.2.11:3259", Replace: "n3"}, has: []string{"--replace n3"}},
		{name: "a finished replacement", machine: func(f *facts) { f.member, f.running, f.name = true, true, "n3" },
			wish: Options{Role: RoleJoin, Nodes: "192.0.2.11:3259", Replace: "n3"}, hasNot: "--replace"},
		{name: "a replacement on another node", machine: func(f *facts) { f.member, f.running, f.name = true, true, "n1" },
			wish: Options{Role: RoleJoin, Nodes: "192.0.2.11:3259", Replace: "n3"}, err: "already runs node n1"},
		{name: "a lone node is restored", wish: Options{Role: RoleSingle, Replace: "n1"}, has: []string{"mount", "--replace n1\n"}, hasNot: "--token"},
		{name: "a member alone", machine: func(f *facts) { f.member = true }, wish: Options{Role: RoleSingle, Dir: "/srv/petal"}, err: "in a cluster"},
	} {
		f, o := aMachine(), c.wish
		if c.machine != nil {
			c.machine(f)
		}
		o.Hosts = hosts
		o.adopt(f)
		steps, err := planSetup(f, &o)
		if c.err != "" {
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%s: %v, want %s", c.name, err, c.err)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
		plan := ""
		for _, s := range steps {
			plan += strings.Join(s.run, " ") + s.writes.path + "\n" + s.input
		}
		rest, found := plan, true
		for _, h := range c.has {
			if _, rest, found = strings.Cut(rest, h); !found {
				t.Errorf("%s: no %q, or not there, in\n%s", c.name, h, plan)
				break
			}
		}
		if c.hasNot != "" && strings.Contains(plan, c.hasNot) {
			t.Errorf("%s: %q is in\n%s", c.name, c.hasNot, plan)
		}
	}
}

// TestSetupAsks checks that setup asks for missing options, and that an empty answer selects the default.
func TestSetupAsks(t *testing.T) {
	for _, c := range []struct {
		answers string
		want    Options
	}{
		{"||||", Options{Role: RoleNew, Disks: []string{"/dev/sdb"}, Hosts: []string{"192.0.2.11:3260"}, Nodes: "192.0.2.11:3259", Admin: "192.0.2.11:3261"}},
		{"join|TOKEN|/srv/petal|0.0.0.0|2001:db8::1|none",
			Options{Role: RoleJoin, Token: "TOKEN", Dir: "/srv/petal", Hosts: []string{"0.0.0.0:3260"}, Nodes: "[2001:db8::1]:3259"}},
		{"what|s|FULL EMPTY|erase||192.0.2.99:443",
			Options{Role: RoleSingle, Disks: []string{"FULL", "EMPTY"}, Erase: []string{"FULL"}, Hosts: []string{"192.0.2.11:3260"}, Admin: "192.0.2.99:443"}},
	} {
		answers, o := strings.Split(c.answers, "|"), Options{}
		err := o.interview(aMachine(), func(_, fallback string) (string, error) {
			answer := answers[0]
			answers = answers[1:]
			return cmp.Or(answer, fallback), nil
		})
		if err != nil || fmt.Sprint(o) != fmt.Sprint(c.want) {
			t.Errorf("%s: %+v, %v; want %+v", c.answers, o, err, c.want)
		}
	}
	for want, o := range map[string]Options{"--drive or --dir": {}, "--listen, --token or --single": {Dir: "/srv"},
		"--portal": {Dir: "/srv", Role: RoleSingle}, "--listen is": {Dir: "/srv", Role: RoleJoin, Hosts: []string{"x"}}} {
		if err := o.assume(aMachine(), false); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("without a terminal %+v: %v, want %s", o, err, want)
		}
	}
}

// TestErasingIsNoDefault checks that neither an empty answer, nor yes, nor --yes lets setup erase a drive.
func TestErasingIsNoDefault(t *testing.T) {
	testenv.PastLoss(t)
	answering := func(answer string) Dialog {
		return Dialog{Ask: func(_, fallback string) (string, error) { return cmp.Or(fallback, answer), nil }}
	}
	for what, dialog := range map[string]Dialog{"Enter": answering(""), "yes": answering("yes"), "--yes": {Defaults: true}} {
		f, o := aMachine(), &Options{Disks: []string{"FULL"}}
		err := o.complete(f, dialog)
		if err == nil {
			_, err = planSetup(f, o)
		}
		if !strings.Contains(phrase.HintOf(err), "--erase /dev/sdc") {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// TestSetupEnds checks that the summary mentions a second node only if the cluster has one node with data.
func TestSetupEnds(t *testing.T) {
	one, two, witness := api.Node{Kind: "data"}, api.Node{Kind: "data"}, api.Node{Kind: "witness"}
	for _, c := range []struct {
		members []api.Node
		wait    bool
	}{{[]api.Node{one}, true}, {[]api.Node{one, witness}, true}, {[]api.Node{one, two}, false}} {
		var summary strings.Builder
		(&Result{Serving: true, Token: &api.Token{}, members: c.members}).Print(&summary)
		if wait := strings.Contains(summary.String(), "Once there are two nodes"); wait != c.wait || !strings.Contains(summary.String(), "petal disk create") {
			t.Errorf("%d members: %s", len(c.members), summary.String())
		}
	}
}

// TestFailureRestartsNode checks that a failed step does not leave the node stopped.
func TestFailureRestartsNode(t *testing.T) {
	var ran []string
	m := &Machine{run: func(_ context.Context, _ string, words ...string) (string, error) {
		ran = append(ran, strings.Join(words, " "))
		if words[0] == "petal" {
			return "", config.WithHint(errors.New("it holds disks"), "delete them")
		}
		return "", nil
	}}
	err := m.apply(t.Context(), []step{{run: stopNode}, {run: []string{"petal", "node", "join"}}, {run: []string{"mv"}}}, nil)
	if want := []string{"systemctl stop petal", "petal node join", "systemctl start petal"}; !slices.Equal(ran, want) {
		t.Errorf("it ran %q, want %q", ran, want)
	}
	if hint := phrase.HintOf(err); !strings.HasPrefix(hint, "delete them; then run") {
		t.Errorf("%v, hint %q", err, hint)
	}
}

// imageMachine returns a machine below a directory, whose only drive is an image file. It runs the real programs,
// except those that would affect the test's own machine.
func imageMachine(t *testing.T) (m *Machine, ran *[]string) {
	root := t.TempDir()
	image := filepath.Join(root, "disk.img")
	for name, text := range map[string]string{image: "", root + fstab: "UUID=1 / ext4 defaults 0 1", root + config.DefaultFile: "[node]\n"} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	// The programs find the image at its path, and the Machine looks for that path below its root.
	if err := errors.Join(os.Truncate(image, 64<<20), os.MkdirAll(root+root, 0o755), os.Symlink(image, root+image)); err != nil {
		t.Fatal(err)
	}
	mounted, ran := "", new([]string)
	return &Machine{root: root, run: func(ctx context.Context, input string, words ...string) (string, error) {
		if words[0] == "getent" {
			return fmt.Sprintf("petal:x:%d:\n", os.Getgid()), nil
		}
		*ran = append(*ran, words[0])
		switch words[0] {
		case "id", "runuser":
			return "", nil
		case "petal":
			if !slices.Contains(*ran, "interrupted") {
				*ran = append(*ran, "interrupted")
				return "", errors.New("interrupted")
			}
			return "", os.WriteFile(filepath.Join(root, config.DefaultDir, "server.json"), nil, 0o600)
		case "mount":
			mounted = words[1]
			return "", nil
		case "umount":
			mounted = ""
			return "", nil
		case "lsblk":
			return fmt.Sprintf(`{"blockdevices": [{"name": %q, "type": "disk", "size": %d, "serial": null, "mountpoint": %q}]}`, image, 64<<20, mounted), nil
		}
		var here []string
		for i := 0; i < len(words); i++ {
			switch w := words[i]; {
			case w == "-o" || w == "-g": // the users may not exist
				i++
			case strings.HasPrefix(w, "/etc/") || strings.HasPrefix(w, "/var/"):
				here = append(here, root+w)
			default:
				here = append(here, w)
			}
		}
		return runProgram(ctx, input, here...)
	}}, ran
}

// TestSetupResumes checks that an interrupted setup continues with the existing file system, that a completed
// setup has nothing to do, and that undo restores the previous files.
func TestSetupResumes(t *testing.T) {
	m, ran := imageMachine(t)
	ctx := t.Context()
	set := func(o *Options) ([]string, error) {
		f, err := m.inspect(ctx, o)
		if err != nil {
			t.Fatal(err)
		}
		f.xfs, f.systemd = false, false
		o.recall(f)
		steps, err := planSetup(f, o)
		if err != nil {
			t.Fatal(err)
		}
		return descriptions(steps), m.apply(ctx, steps, func(string) {})
	}
	asked := func() *Options {
		return &Options{Role: RoleNew, Nodes: "127.0.0.1:3259", Hosts: []string{"127.0.0.1:3260"}, Disks: []string{filepath.Join(m.root, "disk.img")}}
	}
	if _, err := set(asked()); err == nil || !strings.Contains(err.Error(), "interrupted") {
		t.Fatalf("the first run: %v", err)
	}
	if _, err := set(asked()); err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(strings.Join(*ran, " "), "mkfs.ext4"); n != 1 {
		t.Errorf("the disk got %d file systems", n)
	}
	if table, _ := m.readFile(fstab); strings.Count(table, setupMark) != 1 || !strings.HasPrefix(table, "UUID=1 / ext4 defaults 0 1\n") {
		t.Errorf("fstab is\n%s", table)
	}
	for _, o := range []*Options{asked(), {}} {
		if did, err := set(o); err != nil || len(did) > 0 {
			t.Errorf("a third run does %q, %v", did, err)
		}
	}

	f, err := m.inspect(ctx, &Options{})
	if err != nil {
		t.Fatal(err)
	}
	f.systemd = false
	steps, err := planUndo(f, m.exists, "")
	if err != nil {
		t.Fatal(err)
	}
	if err := m.apply(ctx, steps, func(string) {}); err != nil {
		t.Fatal(err)
	}
	table, _ := m.readFile(fstab)
	conf, _ := m.readFile(config.DefaultFile)
	if strings.TrimSpace(table) != "UUID=1 / ext4 defaults 0 1" || conf != "[node]\n" {
		t.Errorf("after undo fstab is\n%sand petal.toml\n%s", table, conf)
	}
	if f, err = m.inspect(ctx, &Options{}); err != nil || f.devices[0].brick() == nil || f.devices[0].Mounted != "" {
		t.Errorf("after undo the disk is %+v, %v", f.devices, err)
	}
	if _, err := planUndo(f, m.exists, "another"); err == nil {
		t.Error("data goes although another name was typed")
	}
}

// TestSetupKeepsTheDashboard checks that a second setup can enable the dashboard, and that a third leaves it
// enabled.
func TestSetupKeepsTheDashboard(t *testing.T) {
	f, bricks := &facts{systemd: true}, []config.Brick{{Path: DefaultBrick}}
	for i, admin := range []string{"", "192.0.2.11:3261", ""} {
		o := &Options{Role: RoleSingle, Hosts: []string{"192.0.2.11:3260"}, Admin: admin}
		o.recall(f)
		text := o.toml(f, bricks)
		write, err := f.mayWrite(text, false)
		if err != nil || write != (i < 2) || strings.Contains(text, `listen = "192.0.2.11:3261"`) != (i > 0) {
			t.Errorf("setup %d: written %v, %v\n%s", i+1, write, err, text)
		}
		f.config = text
	}
}

func TestSetupEndsInAClusterWithDisks(t *testing.T) {
	var summary strings.Builder
	(&Result{Serving: true, Hosts: []string{"192.0.2.14:3260"}, hasDisks: true}).Print(&summary)
	if text := summary.String(); strings.Contains(text, "first disk") || !strings.Contains(text, "Hosts reach it at 192.0.2.14:3260") {
		t.Error(text)
	}
}
