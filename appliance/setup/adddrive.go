package setup

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"petal/appliance/config"
)

// RunningNode describes the running node to which a drive is added.
type RunningNode struct {
	PID    int
	User   string   // runs the node
	Bricks []string // paths that the node uses or is still closing; a new drive is never mounted at one of them
}

// MountDrive creates a file system on an empty drive, adds it to fstab and mounts it, as Setup does. It returns
// the mount point once the node sees it. It never erases anything, and continues where an earlier call was
// interrupted. It needs root.
func (m *Machine) MountDrive(ctx context.Context, name string, node RunningNode, progress func(string)) (string, error) {
	all, err := m.listDevices(ctx)
	if err != nil {
		return "", err
	}
	found, err := findDevice(all, name)
	if err != nil {
		return "", err
	}
	only := []device{*found} // examine only this drive, because reading another one could hang
	m.readSignatures(ctx, only)
	d := &only[0]
	switch {
	case d.brick() != nil || d.user() != "": // planDrives handles these cases
	case !d.empty():
		return "", config.WithHint(fmt.Errorf("%s is not empty: %s", d, d.contents()),
			"choose another drive; if the contents of this one are not needed, erase it with `wipefs --all "+d.Path+"`")
	case d.bytes() < config.MinJournal:
		return "", config.WithHint(fmt.Errorf("%s is too small for a brick", d), "choose another drive")
	}
	table, err := m.readFile(fstab)
	if err != nil {
		return "", err
	}
	_, noXFS := exec.LookPath("mkfs.xfs")
	f := &facts{user: node.User, uuid: newUUID, xfs: noXFS == nil, systemd: m.exists("/run/systemd/system"), devices: only,
		fstab: "# " + strings.Join(node.Bricks, " ") + "\n" + table} // a comment line with the bricks' paths makes freeMountPoint skip them
	steps, places, err := planDrives(f, []string{name})
	if err != nil {
		return "", err
	}
	if err := m.runSteps(ctx, steps, progress); err != nil {
		return "", config.WithHint(err, "run the same command again as root; it continues from this step")
	}
	return places[0], m.showMount(ctx, places[0], node.PID)
}

// showMount makes sure that a mount is visible in the mount namespace of the node. Otherwise the node would
// use the bare mount point, which is on the system drive. systemd usually propagates new mounts to the
// service by itself.
func (m *Machine) showMount(ctx context.Context, place string, pid int) error {
	visible := func() bool {
		_, err := m.run(ctx, "", "findmnt", "--task", strconv.Itoa(pid), "--mountpoint", place)
		return err == nil
	}
	if visible() {
		return nil
	}
	if m.sandbox(ctx)["MainPID"] == strconv.Itoa(pid) {
		if _, err := m.run(ctx, "", "systemctl", "bind", "petal", place); err == nil && visible() {
			return nil
		}
	}
	return config.WithHint(fmt.Errorf("the running node does not see a drive at %s", place),
		"check that the drive is mounted there, run `systemctl restart petal`, and then run this command again")
}

// UnmountDrive takes the drive of a removed brick out of fstab and unmounts it. The unmount is lazy, so it does not
// wait for the drive to respond. If neither Setup nor MountDrive has added the drive to fstab, UnmountDrive changes
// nothing and returns false.
func (m *Machine) UnmountDrive(ctx context.Context, place string, progress func(string)) (bool, error) {
	table, err := m.readFile(fstab)
	if err != nil {
		return false, err
	}
	for line := range strings.Lines(table) {
		words := strings.Fields(line)
		if len(words) < 4 || words[1] != place || !strings.HasPrefix(words[0], "UUID=") || !slices.Contains(strings.Split(words[3], ","), setupMark) {
			continue
		}
		var steps []step
		if _, err := m.run(ctx, "", "findmnt", "--nocanonicalize", "--mountpoint", place); err == nil {
			steps = append(steps, step{description: "unmount " + place, run: []string{"umount", "--lazy", "--no-canonicalize", place}})
		}
		steps = append(steps, step{description: "remove " + place + " from " + fstab, run: []string{"sed", "-i", "/^" + words[0] + "[[:space:]]/d", fstab}})
		if m.exists("/run/systemd/system") {
			steps = append(steps, step{run: []string{"systemctl", "daemon-reload"}})
		}
		return true, m.runSteps(ctx, steps, progress)
	}
	return false, nil
}

// runSteps is like apply, for steps that leave the node running.
func (m *Machine) runSteps(ctx context.Context, steps []step, progress func(string)) error {
	for _, s := range steps {
		if s.description != "" {
			progress(s.description)
		}
		if _, err := m.run(ctx, s.input, s.run...); err != nil {
			return err
		}
	}
	return nil
}
