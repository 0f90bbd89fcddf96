package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"petal/appliance/config"
	"petal/appliance/offline"
	"petal/cluster/phrase"
)

// The files that setup writes outside the node's own directory.
const (
	nextConfig = config.DefaultFile + ".setup"        // the new petal.toml, until the node has joined or created its cluster
	keptConfig = config.DefaultFile + ".before-setup" // the petal.toml before the first setup; later copies are numbered
	fstab      = "/etc/fstab"
	dropIn     = "/etc/systemd/system/petal.service.d/setup.conf"
	// setupMark is a mount option that marks setup's entries in fstab. mount ignores options that begin with "x-".
	setupMark = "x-petal.setup"
)

// facts is the state of a machine, as far as setup depends on it.
type facts struct {
	user         string // runs the service
	systemd      bool
	running      bool   // the node is running
	name         string // of the running node; empty if it does not answer
	member       bool   // the node is a member of a cluster
	xfs          bool   // mkfs.xfs is installed
	kept         bool   // keptConfig exists
	nextCopy     string // an unused name for a copy of petal.toml
	config       string
	fstab        string
	devices      []device
	addresses    []string       // addresses at which other machines can reach this one
	bricks       []config.Brick // existing bricks; they are kept unless the node is unused
	unused       bool           // the service created the node by itself, and the node holds nothing
	onSystem     []string       // paths of the bricks in the root file system
	inaccessible string         // an ancestor of the data directory that the user cannot enter
	entries      []string       // names in the data directory
	inMemory     error          // set if the data directory is in memory
	uuid         func() string  // returns a new UUID
	key          *wrappedKey    // nil if the node has no key yet
	keyLoaded    bool           // the running service has received the key
	encrypts     bool           // the node has a key or gets one, so new drives are encrypted
	adopts       bool           // the machine takes over the bricks of a dead node, encrypted or not
}

func (f *facts) defaultAddress() string {
	if len(f.addresses) == 0 {
		return "127.0.0.1"
	}
	return f.addresses[0]
}

func (f *facts) hasBrick(path string) bool {
	return slices.ContainsFunc(f.bricks, func(b config.Brick) bool { return b.Path == path })
}

// step is one run of a program, or writes one file. Running a step again does no harm.
type step struct {
	description string // empty if the step is a part of the previous one
	erases      bool   // the step destroys data
	reports     bool   // the lines of its output are shown to the user
	mayFail     bool   // a failure is ignored
	hint        string // for the user, if the step fails
	run         []string
	writes      file // if its path is set, the step writes input there, and runs no program
	input       string
	// call is used in place of run by a step that handles the node key, which must not appear in a plan.
	call func(ctx context.Context, m *Machine, say func(string)) error
}

var stopNode = []string{"systemctl", "stop", "petal"}

// planSetup returns the steps that make the machine match the options. It omits work that is already done.
func planSetup(f *facts, o *Options) (steps []step, err error) {
	replaces, err := o.replaces(f)
	if err != nil {
		return nil, err
	}
	if f.member && o.Role == RoleSingle && o.Replace == "" {
		return nil, config.WithHint(errors.New("this node is in a cluster"),
			"to take it out of the cluster, use `petal node drain` and `petal node remove`")
	}
	add := func(description string, run ...string) {
		steps = append(steps, step{description: description, run: run})
	}
	own := func(description, dir string) {
		add(description, "install", "-d", "-o", f.user, "-g", f.user, "-m", "700", dir)
	}
	own("", config.DefaultDir)
	bricks := slices.Clone(f.bricks)
	if o.discards(f) {
		add("remove the empty node that the service has created in "+DefaultBrick, discardUnused...)
		bricks = nil
	}
	disks, places, err := planDrives(f, o.Disks, o.Erase)
	if err != nil {
		return nil, err
	}
	steps = append(steps, disks...)
	if o.Dir != "" {
		// a directory that holds a brick is allowed; the node checks which node owns the brick
		if len(f.entries) > 0 && !slices.Contains(f.entries, "super") {
			return nil, config.WithHint(fmt.Errorf("%s is not empty: %s is in it", o.Dir, f.entries[0]),
				"name an empty directory, or one that does not exist yet")
		}
		if err := checkServiceDir(o.Dir); err != nil && f.systemd && !f.hasBrick(o.Dir) {
			return nil, err
		}
		if f.inMemory != nil && !f.hasBrick(o.Dir) {
			return nil, f.inMemory
		}
		if f.inaccessible != "" {
			return nil, config.WithHint(fmt.Errorf("the node runs as user %s, who may not enter %s", f.user, f.inaccessible),
				fmt.Sprintf("name another directory, or change the permissions; `namei -l %s` shows them", phrase.ShellWord(f.inaccessible)))
		}
		own("keep the data in "+o.Dir, o.Dir)
		places = append(places, o.Dir)
	}
	extends := len(bricks) > 0 && !replaces
	for _, path := range places {
		if slices.ContainsFunc(bricks, func(b config.Brick) bool { return b.Path == path }) {
			continue
		}
		bricks = append(bricks, config.Brick{Path: path, Class: o.Class})
		if extends { // the node may once have had a drive there
			add("", "runuser", "-u", f.user, "--", "touch", path+"/"+offline.RequestFile)
		}
	}
	text := o.toml(f, bricks)
	write, err := f.mayWrite(text, o.ReplaceConfig)
	if err != nil {
		return nil, err
	}
	membership := o.planMembership(f)
	if replaces {
		membership = o.planReplace(f, bricks)
	}
	stops := write || len(membership) > 0
	if stops { // if the node is discarded, its bricks change, so the variable write is true
		if f.running && !f.systemd {
			return nil, config.WithHint(errors.New("the node is running"), "stop it, then run `petal setup` again")
		}
		if f.running {
			steps = slices.Insert(steps, 0, step{description: "stop the node", run: stopNode})
		}
		steps = append(steps, f.planConfig(text, membership)...)
	}
	if !f.systemd {
		return steps, nil
	}
	steps = append(steps, planDropIn(bricks)...)
	// The key comes first, so that a source that fails changes nothing.
	return slices.Concat(planKey(f, o.Encryption, o.Disks), steps, f.planStart(stops)), nil
}

// planStart returns the steps that start the node. The argument stopped reports whether an earlier step stops it.
func (f *facts) planStart(stopped bool) (steps []step) {
	if f.encrypts && f.running && !f.keyLoaded && !stopped {
		steps = append(steps, step{description: "stop the node, which encrypts its own keys when it starts again", run: stopNode})
	}
	return append(steps, step{description: "start the node, now and at every boot", run: []string{"systemctl", "enable", "--now", "petal"}})
}

// planMembership returns the step that joins or creates a cluster, if one is needed.
func (o *Options) planMembership(f *facts) []step {
	switch {
	case f.member || o.Role == RoleSingle:
		return nil
	case o.Role == RoleJoin:
		return []step{{description: "join the cluster", run: []string{"petal", "node", "join", "--config", nextConfig, "--token", "-"}, input: o.Token}}
	}
	return []step{{description: "create a cluster with this node as its first member", run: []string{"petal", "cluster", "init", "--config", nextConfig}}}
}
