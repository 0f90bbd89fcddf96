package setup

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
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

// NewDrive describes a drive to add to a running node.
type NewDrive struct {
	Name   string    // path or serial number
	Erase  []string  // see Options.Erase
	Source KeySource // of a new key for the node, if any
}

// MountDrive creates a file system on a drive, adds it to fstab and mounts it, as Setup does. It returns
// the mount point once the node sees it. It continues where an earlier call was interrupted.
// The drive is encrypted if the node has a key or gets one. MountDrive needs root.
func (m *Machine) MountDrive(ctx context.Context, drive NewDrive, node RunningNode, progress func(string)) (string, error) {
	unlock, err := m.lockMachine()
	if err != nil {
		return "", err
	}
	defer unlock()
	d, err := m.oneDevice(ctx, drive.Name)
	if err != nil {
		return "", err
	}
	if d.bytes() < config.MinJournal {
		return "", config.WithHint(fmt.Errorf("%s is too small for a brick", d), "choose another drive")
	}
	table, err := m.readFile(fstab)
	if err != nil {
		return "", err
	}
	_, noXFS := exec.LookPath("mkfs.xfs")
	f := &facts{user: node.User, uuid: newUUID, xfs: noXFS == nil, systemd: m.exists("/run/systemd/system"), devices: []device{*d},
		fstab: "# " + strings.Join(node.Bricks, " ") + "\n" + table} // a comment line with the bricks' paths makes freeMountPoint skip them
	for _, path := range node.Bricks {
		f.bricks = append(f.bricks, config.Brick{Path: path})
	}
	e := Encryption{Source: drive.Source}
	if err := m.keysOf().inspectKey(ctx, f, e); err != nil {
		return "", err
	}
	if f.key != nil {
		if e.Source != "" && e.Source != f.key.Source {
			return "", config.WithHint(fmt.Errorf("this node gets its key from %s, and all its drives use that key", f.key.Source),
				"leave --encrypt out; `petal setup --encrypt SOURCE` changes the source for the whole node")
		}
		e.Source = ""
	}
	if !f.encrypts && d.unfinished() != nil {
		return "", config.WithHint(fmt.Errorf("%s is not empty: %s", d, d.contents()), "add --encrypt, or run `petal drive erase "+d.Path+"`")
	}
	steps, places, err := planDrives(f, []string{drive.Name}, drive.Erase)
	if err != nil {
		return "", err
	}
	if err := m.runSteps(ctx, append(planKey(f, e, []string{drive.Name}), steps...), progress); err != nil {
		return "", addHint(err, "run the same command again as root; it continues from this step")
	}
	if m.DryRun {
		return places[0], nil
	}
	if f.encrypts && !f.keyLoaded {
		progress("the node encrypts its own keys at its next start; run `systemctl restart petal` when this command has finished")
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

// UnmountDrive takes the drive of a removed brick out of fstab, unmounts it and locks it. Both are lazy, so it does not
// wait for the drive to respond. If neither Setup nor MountDrive has added the drive to fstab, UnmountDrive changes
// nothing and returns false.
func (m *Machine) UnmountDrive(ctx context.Context, place string, progress func(string)) (bool, error) {
	table, err := m.readFile(fstab)
	if err != nil {
		return false, err
	}
	entries := setupMounts(table)
	at := slices.IndexFunc(entries, func(e mountEntry) bool { return e.place == place })
	if at < 0 {
		return false, nil
	}
	var steps []step
	if m.isMounted(ctx, place) {
		steps = append(steps, step{description: "unmount " + place, run: []string{"umount", "--lazy", "--no-canonicalize", place}})
	}
	if source := entries[at].source; strings.HasPrefix(source, mapperPrefix) && m.exists(source) {
		steps = append(steps, step{run: []string{"cryptsetup", "close", "--deferred", filepath.Base(source)}})
	}
	return true, m.runSteps(ctx, append(steps, forgetMount(entries[at], m.exists("/run/systemd/system"))...), progress)
}

func (m *Machine) isMounted(ctx context.Context, place string) bool {
	_, err := m.run(ctx, "", "findmnt", "--nocanonicalize", "--mountpoint", place)
	return err == nil
}

// forgetMount returns the steps that remove a line from fstab.
func forgetMount(e mountEntry, systemd bool) []step {
	steps := []step{{description: "remove " + e.place + " from " + fstab, run: []string{"sed", "-i", `\|^` + e.source + "[[:space:]]|d", fstab}}}
	if systemd {
		steps = append(steps, step{run: []string{"systemctl", "daemon-reload"}})
	}
	return steps
}

// runSteps is like apply, for steps that leave the node running.
func (m *Machine) runSteps(ctx context.Context, steps []step, progress func(string)) error {
	for _, s := range steps {
		if err := m.runStep(ctx, s, progress); err != nil {
			return err
		}
	}
	return nil
}
