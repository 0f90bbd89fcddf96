package web

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// actions maps the last element of a form's path to the form.
var actions = map[string]action{
	"create": createDisk, "resize": onDisk(resizeDisk), "delete": onDisk(deleteDisk), "map": onDisk(mapDisk), "unmap": onDisk(unmapDisk),
	"snapshot": onDisk(makeSnapshot), "clone": onSnapshot(cloneSnapshot), "roll-back": onSnapshot(rollBack), "delete-snapshot": onSnapshot(deleteSnapshot),
	"drain": onNode(drainNode), "drain-brick": onNode(drainBrick), "maintenance": onNode(maintainNode),
}

// Fields shared by several forms.
var (
	nameField  = field{Name: "name", Label: "Name", Required: true}
	hostsField = field{Name: "hosts", Label: "Hosts that may use it",
		Help: "Initiator names or groups, separated by spaces. If empty, every host that can reach the nodes has access."}
	forceField = field{Name: "force", Label: "Even if hosts use it", Check: true}
)

func diskLink(name string) string { return link("disk", "name", name) }

// onDisk returns the action for a form about the disk named in the URL.
func onDisk(of func(*view, api.Disk) form) action {
	return func(v *view) (form, error) {
		d, err := v.disk(v.param("disk"))
		f := of(v, d)
		f.role, f.Back = api.Operator, diskLink(d.Name)
		return f, err
	}
}

func onSnapshot(of func(*view, api.Snapshot) form) action {
	return func(v *view) (form, error) {
		disk, name := v.param("disk"), v.param("snapshot")
		s, ok := find(v.snapshots(disk), func(s api.Snapshot) bool { return s.Disk == disk && s.Name == name })
		if !ok {
			return form{}, notFound("snapshot", disk+"@"+name)
		}
		f := of(v, s)
		f.role, f.Back = api.Operator, diskLink(disk)
		return f, nil
	}
}

// onNode returns the action for a form that turns a setting of a node on. If the URL has the parameter "off",
// the form turns the setting off instead.
func onNode(of func(v *view, n api.Node, on bool) form) action {
	return func(v *view) (form, error) {
		n, err := v.node(v.param("node"))
		f := of(v, n, v.param("off") == "")
		f.Back = link("node", "name", n.Name)
		return f, err
	}
}

func createDisk(v *view) (form, error) {
	schemes := []string{""}
	for _, c := range read(v, &v.d.lists.space).Capacity {
		schemes = append(schemes, c.Scheme)
	}
	return form{title: "Create a disk", role: api.Operator, Button: "Create", Back: link("disks"),
		About: []string{"The disk gets its own target. It uses space only for the data that hosts write."},
		Fields: []field{nameField, {Name: "size", Label: "Size", Help: "Such as 100 GiB or 2 TB.", Required: true},
			{Name: "scheme", Label: "Scheme", Options: schemes,
				Help: "stripe keeps one copy, mirror two and mirror3 three. With two or more nodes the default is mirror."},
			{Name: "block", Label: "Block size", Options: []string{"512", "4096"}}, hostsField},
		do: func(ctx context.Context, c *api.Client, in entries) (_, _ string, err error) {
			d := api.NewDisk{Name: in.text("name"), Scheme: in.text("scheme"), BlockSize: 512, Initiators: in.words("hosts")}
			if in.text("block") == "4096" {
				d.BlockSize = 4096
			}
			if d.Size, err = in.size("size", d.BlockSize); err == nil {
				_, err = c.CreateDisk(ctx, d)
			}
			return "Disk " + d.Name + " was created.", diskLink(d.Name), err
		}}, nil
}

// fateOfDiscarded describes what happens to the data that a deletion, a rollback or a shrink discards.
func fateOfDiscarded(v *view) string {
	if trash := read(v, &v.d.lists.space).Trash; trash != nil && trash.Keep > 0 {
		return "kept in the trash for " + phrase.Duration(time.Duration(trash.Keep)*time.Second) + " (less if space runs short)"
	}
	return "permanently lost"
}

func resizeDisk(v *view, d api.Disk) form {
	fate := fateOfDiscarded(v)
	return form{title: "Resize " + d.Name, Button: "Resize",
		About: []string{fmt.Sprintf("The current size is %s. Hosts are notified of the new size; you must grow the file system on the host.", size(d.Size))},
		Fields: []field{{Name: "size", Label: "New size", Help: "Such as 200 GiB.", Required: true},
			{Name: "confirm", Label: "To confirm shrinking the disk, type " + d.Name, Help: "All data beyond the new size is " + fate + "."}, forceField},
		do: func(ctx context.Context, c *api.Client, in entries) (string, string, error) {
			bytes, err := in.size("size", d.BlockSize)
			shrink := in.confirm(d.Name) == nil
			switch {
			case err != nil:
			case bytes < d.Size && !shrink:
				err = &api.Error{Kind: api.Invalid,
					Message: fmt.Sprintf("%s is less than the current size of %s, %s. "+
						"The data beyond the new size would be %s.", size(bytes), d.Name, size(d.Size), fate),
					Advice: "Type the disk's name if this is what you want."}
			default:
				_, err = c.ChangeDisk(ctx, d.Name, api.DiskChange{Size: &bytes, Shrink: shrink, Force: shrink && in.ticked("force")})
			}
			return fmt.Sprintf("The size of disk %s is now %s.", d.Name, size(bytes)), diskLink(d.Name), err
		}}
}

func deleteDisk(v *view, d api.Disk) form {
	f := form{title: "Delete " + d.Name, Button: "Delete the disk", Confirm: d.Name, Fields: []field{forceField},
		About: []string{fmt.Sprintf("This deletes the disk (%s). All its data is %s.", size(d.Size), fateOfDiscarded(v))},
		do: func(ctx context.Context, c *api.Client, in entries) (string, string, error) {
			err := c.DeleteDisk(ctx, d.Name, api.DeleteDisk{Force: in.ticked("force"), Snapshots: in.ticked("snapshots")})
			return "Disk " + d.Name + " was deleted.", link("disks"), err
		}}
	if d.Snapshots > 0 {
		f.Fields = append(f.Fields, field{Name: "snapshots", Label: "With its " + phrase.Count(d.Snapshots, "snapshot"), Check: true, Required: true})
	}
	return f
}

func mapDisk(_ *view, d api.Disk) form {
	return form{title: "Map " + d.Name, Button: "Map", About: []string{"Hosts that log in to the target will see the disk as a LUN."},
		Fields: []field{{Name: "target", Label: "Target", Help: "Such as iqn.2026-11.petal:web.", Required: true},
			{Name: "new", Label: "Create this target", Check: true},
			{Name: "lun", Label: "LUN", Help: "0 to 255. If empty, the lowest free number is used."},
			{Name: "hosts", Label: "Hosts that see it",
				Help: "Initiator names or groups, separated by spaces. If empty, every host that may log in to the target sees it."}},
		do: func(ctx context.Context, c *api.Client, in entries) (_, _ string, err error) {
			target := in.text("target")
			var lun *uint16
			if text := in.text("lun"); text != "" {
				if lun, err = parseLUN(text); err != nil {
					return "", "", err
				}
			}
			if in.ticked("new") {
				if _, err := c.CreateTarget(ctx, target); err != nil {
					return "", "", err
				}
			}
			if _, err = c.MapLUN(ctx, target, lun, d.Name, in.words("hosts")...); err != nil && in.ticked("new") {
				c.DeleteTarget(ctx, target, false) // delete the new target, or a second submission of the form would fail to create it
			}
			return fmt.Sprintf("Disk %s is mapped to %s.", d.Name, target), diskLink(d.Name), err
		}}
}

func parseLUN(text string) (*uint16, error) {
	n, err := strconv.ParseUint(text, 10, 8)
	if err != nil {
		return nil, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("LUN: %q is not a number from 0 to 255.", text)}
	}
	return new(uint16(n)), nil
}

func unmapDisk(v *view, d api.Disk) form {
	target, lun := v.param("target"), v.param("lun")
	return form{title: "Unmap " + d.Name, Button: "Unmap", Confirm: d.Name, Fields: []field{forceField},
		About: []string{fmt.Sprintf("Hosts lose access to LUN %s of %s, and any data that they have not flushed to it. The disk keeps its data.", lun, target)},
		do: func(ctx context.Context, c *api.Client, in entries) (string, string, error) {
			x, ok := find(d.Exports, func(x api.Export) bool { return x.Target == target && fmt.Sprint(x.LUN) == lun })
			if !ok { // the user confirmed this disk's name, so do not unmap a LUN that belongs to another disk
				return "", "", &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("%s is not LUN %s of %s any more.", d.Name, lun, target)}
			}
			return fmt.Sprintf("Disk %s is unmapped from %s.", d.Name, target), diskLink(d.Name), c.UnmapLUN(ctx, x.Target, x.LUN, in.ticked("force"))
		}}
}

func makeSnapshot(_ *view, d api.Disk) form {
	return form{title: "Snapshot of " + d.Name, Button: "Take the snapshot",
		About: []string{"A snapshot captures the disk as a power failure would leave it. It takes space only as hosts overwrite data on the disk."},
		Fields: []field{{Name: "name", Label: "Name", Help: "If empty, the current time in UTC is used."},
			{Name: "with", Label: "Further disks", Help: "Names, separated by spaces. All snapshots are taken at the same instant."}},
		do: func(ctx context.Context, c *api.Client, in entries) (string, string, error) {
			made, err := c.CreateSnapshots(ctx, api.NewSnapshots{Disks: appendNew([]string{d.Name}, in.words("with")...), Name: in.text("name")})
			var names []string
			for _, s := range made {
				names = append(names, s.String())
			}
			return "Taken: " + phrase.Some(names) + ".", diskLink(d.Name), err
		}}
}

func cloneSnapshot(_ *view, s api.Snapshot) form {
	hosts := hostsField
	hosts.Help = "Initiator names or groups, separated by spaces. If empty, the access rules of " + s.Disk + " apply, including CHAP."
	return form{title: "Clone " + s.String(), Button: "Clone", Fields: []field{nameField, hosts, {Name: "open", Label: "Open to every host", Check: true}},
		About: []string{"The clone is a new disk with its own target. It shares the snapshot's data until hosts overwrite that data."},
		do: func(ctx context.Context, c *api.Client, in entries) (string, string, error) {
			d, err := c.CreateDisk(ctx, api.NewDisk{Name: in.text("name"), From: s.String(), Initiators: in.words("hosts"), Open: in.ticked("open")})
			return fmt.Sprintf("Disk %s is a clone of %s.", d.Name, s), diskLink(d.Name), err
		}}
}

func rollBack(v *view, s api.Snapshot) form {
	fate := fateOfDiscarded(v)
	return form{title: "Roll back to " + s.String(), Button: "Roll back", Confirm: s.Disk,
		About: []string{fmt.Sprintf("%s returns to its contents at %s, with a size of %s. "+
			"All snapshots are kept, including later ones. Data that is not in any snapshot is %s, "+
			"unless you enter a name below to save the present contents as a new snapshot.", s.Disk, when(s.Created), size(s.Size), fate)},
		Fields: []field{{Name: "keep", Label: "Keep the present contents as the snapshot",
			Help: "A snapshot name. If empty, the present contents are " + fate + "."}, forceField},
		do: func(ctx context.Context, c *api.Client, in entries) (string, string, error) {
			_, err := c.RollBack(ctx, s.Disk, api.Rollback{Snapshot: s.Name, KeepAs: in.text("keep"), Force: in.ticked("force")})
			return fmt.Sprintf("Disk %s was rolled back to %s.", s.Disk, s.Name), diskLink(s.Disk), err
		}}
}

func deleteSnapshot(_ *view, s api.Snapshot) form {
	return form{title: "Delete " + s.String(), Button: "Delete the snapshot", Confirm: s.String(),
		About: []string{fmt.Sprintf("You will not be able to return %s to its contents at %s. The disk and all clones keep their data.",
			s.Disk, when(s.Created))},
		do: func(ctx context.Context, c *api.Client, _ entries) (string, string, error) {
			return "Snapshot " + s.String() + " was deleted.", diskLink(s.Disk), c.DeleteSnapshot(ctx, s.Disk, s.Name)
		}}
}

// drainForm returns the form that starts or stops draining a node or one of its bricks.
func drainForm(what string, n api.Node, on bool, drain func(context.Context, *api.Client) error) form {
	f := form{title: "Drain " + what, role: api.Admin, Button: "Drain",
		About: []string{"A drain moves all data from " + what + " to other bricks, and stores no new data there. Hosts keep working, " +
			"and every disk keeps all its copies."}}
	done := "The drain of " + what + " has begun."
	if !on {
		f.title, f.Button, f.About = "End the drain of "+what, "End the drain", []string{"The remaining data stays there, and new data may be added."}
		done = "The drain of " + what + " has ended."
	}
	f.do = func(ctx context.Context, c *api.Client, _ entries) (string, string, error) {
		return done, link("node", "name", n.Name), drain(ctx, c)
	}
	return f
}

func drainNode(_ *view, n api.Node, on bool) form {
	return drainForm(n.Name, n, on, func(ctx context.Context, c *api.Client) error { return c.DrainNode(ctx, n.Name, on) })
}

func drainBrick(v *view, n api.Node, on bool) form {
	number := v.param("brick")
	return drainForm(fmt.Sprintf("brick %s of %s", number, n.Name), n, on, func(ctx context.Context, c *api.Client) error {
		b, ok := find(n.Bricks, func(b api.NodeBrick) bool { return fmt.Sprint(b.Number) == number })
		if !ok {
			return notFound("brick", number)
		}
		return c.DrainBrick(ctx, n.Name, b.Number, on)
	})
}

func maintainNode(v *view, n api.Node, on bool) form {
	f := form{title: "Maintenance of " + n.Name, role: api.Operator, Button: "Begin the maintenance",
		About: []string{"Use maintenance when the node will be off for a while and return with its data. " +
			"Its copies are then not rebuilt on other nodes. This does not stop the node."}}
	switch fate := fateOf(n, read(v, &v.d.lists.disks), nil); {
	case fate.Majority:
		f.About = append(f.About, "Without this node, the other nodes currently have no majority. No disks would be served while it is off.")
	case fate.Lost.Count+fate.Stops.Count > 0:
		disks := phrase.Count(fate.Lost.Count+fate.Stops.Count, "disk")
		f.About = append(f.About, fmt.Sprintf("Currently, %s would not be served while it is off.", disks))
	}
	if !on {
		f.Button, f.About = "End the maintenance", []string{"If the node is then down for more than a few minutes, its copies are rebuilt on other nodes."}
	}
	f.do = func(ctx context.Context, c *api.Client, _ entries) (string, string, error) {
		m, err := c.MaintainNode(ctx, n.Name, on)
		done := "The maintenance of " + n.Name + " has ended."
		switch {
		case on && m.Needed:
			done = n.Name + " is in maintenance. Do not stop it yet: the other nodes would have no majority, and would serve no disks."
		case on && len(m.Stops) > 0:
			done = fmt.Sprintf("%s is in maintenance. While it is off, these disks are not served: %s.", n.Name, phrase.Some(m.Stops))
		case on:
			done = n.Name + " is in maintenance. All disks stay available without it."
		}
		return done, link("node", "name", n.Name), err
	}
	return f
}
