package setup

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"petal/appliance/config"
	"petal/cluster/phrase"
)

// recall fills in unspecified options from the petal.toml of an earlier setup.
func (o *Options) recall(f *facts) {
	conf, err := config.Parse(config.DefaultFile, f.config)
	if err != nil || !strings.HasPrefix(f.config, headerPrefix) {
		return
	}
	if o.Name == "" && conf.Node.Named {
		o.Name = conf.Node.Name
	}
	if len(o.Hosts) == 0 {
		for _, p := range conf.Portals {
			o.Hosts = append(o.Hosts, p.Listen)
		}
	}
	if o.Nodes == "" && o.Role != RoleSingle {
		o.Nodes = conf.Cluster.Listen
	}
	o.Admin, o.peers = cmp.Or(o.Admin, conf.Admin.Listen), conf.Cluster.Peers
	if o.Role == "" && o.Nodes == "" {
		o.Role = RoleSingle
	}
}

// shipped reports whether a configuration is equivalent to the one that the package installs.
func shipped(conf *config.Config) bool {
	defaults, err := config.Parse("", "")
	return err == nil && len(config.Changes(conf, defaults)) == 0
}

// planConfig returns the steps that write petal.toml. The file gets its final name only after the node has
// joined or created its cluster. If setup fails before that, the next run finds no new file, and so asks the
// same questions again.
func (f *facts) planConfig(text string, membership []step) []step {
	steps := []step{
		{description: "write " + config.DefaultFile, writes: file{nextConfig, 0o640, f.user}, input: text},
		{run: []string{"runuser", "-u", f.user, "--", "petal", "config", "check", nextConfig}},
	}
	steps = append(steps, membership...)
	if f.config != "" && (!f.kept || !writtenByPetal(f.config)) {
		name := cmp.Or(f.nextCopy, keptConfig)
		steps = append(steps, step{description: "keep the old file as " + name, run: []string{"cp", "-a", config.DefaultFile, name}}, syncFile(name))
	}
	return append(steps, step{run: []string{"mv", "-f", nextConfig, config.DefaultFile}})
}

// freeName returns name, or name with the lowest number that makes it the name of no file.
func freeName(name string, exists func(string) bool) string {
	free := name
	for i := 2; exists(free); i++ {
		free = fmt.Sprint(name, ".", i)
	}
	return free
}

// mayWrite reports whether petal.toml must be replaced by text. It returns an error if that would overwrite
// changes made by hand, unless replace is true.
func (f *facts) mayWrite(text string, replace bool) (bool, error) {
	now, err := config.Parse(config.DefaultFile, f.config)
	if err == nil {
		next, err := config.Parse(nextConfig, text)
		if err != nil {
			return false, err
		}
		if shipped(now) {
			return true, nil
		}
		if sameNode(now, next) {
			return false, nil
		}
		if defaults, _ := config.Parse("", ""); slices.Equal(config.Changes(now, defaults), []string{"brick"}) && slices.Equal(now.Bricks, f.bricks) {
			return true, nil // `petal drive add` has edited the package's file, and the new one has those bricks
		}
	}
	if replace || writtenByPetal(f.config) {
		return true, nil
	}
	return false, config.WithHint(fmt.Errorf("%s was edited by hand, and setup would drop %s", config.DefaultFile, phrase.And(handEdits(f.config))),
		"edit it yourself (`petal node config example` explains every key), or use --replace-config, which keeps the old file as "+
			cmp.Or(f.nextCopy, keptConfig))
}

// sameNode reports whether the existing configuration (a) already has the settings that setup has chosen for the new
// one (b).
func sameNode(a, b *config.Config) bool {
	return a.Node.Name == b.Node.Name && a.Cluster.Listen == b.Cluster.Listen && (b.Admin.Listen == "" || a.Admin.Listen == b.Admin.Listen) &&
		slices.EqualFunc(a.Portals, b.Portals, func(a, b config.Portal) bool { return a.Listen == b.Listen }) &&
		slices.EqualFunc(a.Bricks, b.Bricks, func(a, b config.Brick) bool { return a.Path == b.Path })
}

// The first line of a petal.toml that setup writes. The words after the prefix differ between versions.
const (
	headerPrefix = "# Written by petal setup, "
	headerLine   = headerPrefix + "which asks before it drops an edit. `petal node config example` explains every key.\n"
)

// writtenByPetal reports whether a petal.toml holds only what setup and the other commands of petal write.
func writtenByPetal(text string) bool { return len(handEdits(text)) == 0 }

var quotedValue = regexp.MustCompile(`"(\\.|[^"\\\n])*"|'[^'\n]*'`)

// handEdits names the parts of a petal.toml that would be lost if setup wrote the file again from what it recalls.
func handEdits(text string) []string {
	now, err := config.Parse(config.DefaultFile, text)
	if err != nil || !strings.HasPrefix(text, headerPrefix) {
		return []string{"its contents"}
	}
	var o Options
	then := &facts{config: text, systemd: now.Admin.Socket == config.DefaultSocket}
	o.recall(then)
	again, err := config.Parse(nextConfig, o.toml(then, now.Bricks))
	if err != nil {
		return []string{"its contents"}
	}
	edits := config.Changes(now, again)
	if _, body, _ := strings.Cut(text, "\n"); strings.Contains(quotedValue.ReplaceAllString(body, ""), "#") {
		edits = append(edits, "its comments")
	}
	return edits
}

func (o *Options) toml(f *facts, bricks []config.Brick) string {
	var b strings.Builder
	table := func(name, key, value string) {
		if value != "" {
			fmt.Fprintf(&b, "\n%s\n%s = %q\n", name, key, value)
		}
	}
	table("[node]", "dir", config.DefaultDir)
	if o.Name != "" {
		fmt.Fprintf(&b, "name = %q\n", o.Name)
	}
	table("[cluster]", "listen", o.Nodes)
	if o.Nodes != "" && len(o.peers) > 0 {
		b.WriteString(config.PeersLine(o.peers) + "\n")
	}
	for _, p := range o.Hosts {
		table("[[portal]]", "listen", p)
	}
	for _, brick := range bricks {
		if brick.Journal == config.DefaultJournal {
			brick.Journal = 0
		}
		b.WriteString("\n" + strings.Join(config.BrickLines(brick), "\n") + "\n")
	}
	socket := config.DefaultSocket
	if !f.systemd { // only systemd creates /run/petal for the service's user
		socket = filepath.Join(config.DefaultDir, "admin.sock")
	}
	table("[admin]", "socket", socket)
	if o.Admin != "" {
		fmt.Fprintf(&b, "listen = %q\n", o.Admin)
	}
	return headerLine + b.String()
}
