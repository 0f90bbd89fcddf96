package setup

import (
	"cmp"
	"fmt"

	"petal/appliance/config"
)

// If Options.Replace is set, the machine takes the place of a dead node. If a token is given too, the machine
// contacts the dead node's cluster, which decides which bricks are adopted. Without a token, the dead node
// must have been the only one in its cluster, and it is restored from its bricks.

// adopt fills in the options that follow from a replacement. Unless the user has named a place for the data, it
// chooses the drives that an earlier setup has formatted.
func (o *Options) adopt(f *facts) {
	if o.Replace == "" {
		return
	}
	o.Name = cmp.Or(o.Name, o.Replace)
	if len(o.Disks) == 0 && o.Dir == "" {
		o.Disks = brickDrives(f.devices)
	}
}

// brickDrives returns the paths of the devices that have a file system created by setup. It lists each file system
// once, even if there are several paths to its drive.
func brickDrives(all []device) (paths []string) {
	seen := map[string]bool{}
	var walk func([]device)
	walk = func(list []device) {
		for i := range list {
			d := &list[i]
			if fs := d.brick(); fs != nil && (len(d.Children) == 0 || d.mapping() != nil) && !seen[fs.UUID] {
				seen[fs.UUID], paths = true, append(paths, d.Path)
			}
			walk(d.Children)
		}
	}
	walk(all)
	return paths
}

// replaces reports whether a replacement was requested and has not happened yet. It returns an error if
// another node already runs on the machine.
func (o *Options) replaces(f *facts) (bool, error) {
	switch {
	case o.Replace == "":
		return false, nil
	case f.name == "" || f.unused:
		return true, nil
	case f.name != o.Name:
		return false, config.WithHint(fmt.Errorf("this machine already runs node %s", f.name),
			"run the command on the machine that is to take the place of "+o.Replace)
	}
	return o.Role == RoleJoin && !f.member, nil
}

// planReplace returns the steps that take the dead node's place, with the configuration in nextConfig.
func (o *Options) planReplace(f *facts, bricks []config.Brick) (steps []step) {
	for _, b := range bricks { // the service's user may have had a different uid before the machine was reinstalled
		steps = append(steps, step{run: []string{"chown", "-R", "-h", f.user + ":" + f.user, b.Path}})
	}
	s := step{description: "restore node " + o.Replace + " from its bricks", reports: true,
		run: []string{"petal", "node", "join", "--config", nextConfig, "--replace", o.Replace}}
	if o.Role == RoleJoin {
		s.description, s.run, s.input = "take the place of node "+o.Replace, append(s.run, "--token", "-"), o.Token
	}
	if o.AcceptLoss {
		s.description, s.run, s.erases = s.description+", and GIVE UP any data whose only copy is on a missing brick", append(s.run, "--accept-loss"), true
	}
	return append(steps, s)
}
