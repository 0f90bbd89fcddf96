package setup

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"petal/appliance/config"
)

// undoneConfig is where Undo keeps the petal.toml that setup wrote.
const undoneConfig = config.DefaultFile + ".undone"

// Undo reverses a setup and returns the descriptions of its steps. If the argument destroy is empty, Undo keeps the
// node's data. To erase the data too, pass the node's name in that argument.
func (m *Machine) Undo(ctx context.Context, destroy string, progress func(step string)) ([]string, error) {
	unlock, err := m.lockMachine()
	if err != nil {
		return nil, err
	}
	defer unlock()
	f, err := m.inspect(ctx, &Options{})
	if err != nil {
		return nil, err
	}
	steps, err := planUndo(f, m.exists, destroy)
	if err != nil {
		return nil, err
	}
	return descriptions(steps), m.apply(ctx, steps, progress)
}

func planUndo(f *facts, exists func(string) bool, destroy string) (steps []step, err error) {
	add := func(description string, run ...string) {
		steps = append(steps, step{description: description, run: run})
	}
	conf, err := config.Parse(config.DefaultFile, f.config)
	if err != nil {
		return nil, err
	}
	if destroy != "" && destroy != conf.Node.Name {
		return nil, config.Usage(fmt.Sprintf("petal setup: --destroy-data %s: this node is %s", destroy, conf.Node.Name),
			"type the name of the node whose data you want to destroy")
	}
	if f.running && !f.systemd {
		return nil, config.WithHint(errors.New("the node is running"), "stop it first")
	}
	if f.systemd {
		add("stop and disable the node", "systemctl", "disable", "--now", "petal")
	}
	var places []string // mount points that setup has added
	if exists(keyDropIn) && f.systemd {
		add("", "systemctl", "stop", unlockUnit)
	}
	for _, e := range setupMounts(f.fstab) {
		places = append(places, e.place)
		d := deviceOf(f.devices, e.source)
		if d == nil {
			if destroy != "" {
				add("skip the drive of "+e.place+", which was not found; any data on it is NOT erased", "true")
			}
			continue
		}
		if d.mountedAt() != "" {
			add("unmount "+e.place, "umount", e.place)
		}
		steps = append(steps, closeVolume(d)...)
		if destroy != "" && d.brick().encrypted() {
			steps = append(steps, eraseVolume(d)...)
		} else if destroy != "" {
			add("ERASE "+d.String(), "wipefs", "--all", d.Path)
		}
	}
	if len(places) > 0 {
		add("", "sed", "-i", "/[ ,]"+setupMark+"[ ,]/d", fstab)
	}
	dropped := exists(dropIn) || exists(keyDropIn)
	if dropped {
		add("", "rm", "-f", dropIn, keyDropIn)
	}
	if f.key != nil {
		add("", "rm", "-f", credentialFile)
	}
	if f.systemd && (len(places) > 0 || dropped) {
		add("", "systemctl", "daemon-reload")
	}
	if destroy != "" {
		if exists(undoneConfig) {
			add("skip the drives that an earlier `petal setup --undo` has released; any data on them is NOT erased, so use `petal drive erase`", "true")
		}
		steps = append(steps, eraseDirs(conf, places, exists)...)
		if f.key != nil { // otherwise the file stays, because the data needs it
			add("ERASE the node's key", "shred", "--remove", keyFile)
		}
	}
	if f.kept || writtenByPetal(f.config) {
		name := freeName(undoneConfig, exists)
		add("keep petal.toml as "+name, "mv", "-f", config.DefaultFile, name)
	}
	if f.kept {
		add("restore the previous petal.toml", "mv", "-f", keptConfig, config.DefaultFile)
	}
	return steps, nil
}

// eraseDirs returns the steps that empty the service's directory and the directories of the bricks. It skips
// the bricks on drives that setup has mounted, because those drives are erased as a whole. A directory that
// never held a brick is left alone.
func eraseDirs(conf *config.Config, places []string, exists func(string) bool) (steps []step) {
	erase := func(dir string, but ...string) {
		run := []string{"find", dir, "-xdev", "-mindepth", "1"}
		for _, b := range but {
			run = append(run, "!", "-path", b)
		}
		steps = append(steps, step{description: "ERASE the contents of " + dir, run: append(run, "-delete")})
	}
	var emptied []string // these may be mount points, which cannot be deleted
	for _, b := range conf.Bricks {
		if b.JournalPath != "" && exists(b.JournalPath) {
			steps = append(steps, step{description: "ERASE the journals in " + b.JournalPath,
				run: []string{"find", b.JournalPath, "-mindepth", "1", "-maxdepth", "1", "-name", "journal-" + strings.Repeat("?", 32) + "-*",
					"-exec", "rm", "-r", "{}", "+"}})
			for dir := filepath.Clean(b.JournalPath); strings.HasPrefix(dir, config.DefaultDir+"/"); dir = filepath.Dir(dir) {
				emptied = append(emptied, dir)
			}
		}
		if exists(filepath.Join(b.Path, "super")) && !slices.Contains(places, b.Path) {
			erase(b.Path)
			emptied = append(emptied, b.Path)
		}
	}
	if exists(config.DefaultDir) {
		erase(config.DefaultDir, emptied...)
	}
	return steps
}

// deviceOf returns the device that fstab mounts by the given source, or nil.
func deviceOf(all []device, source string) *device {
	for i := range all {
		d := &all[i]
		if fs := d.brick(); fs != nil && fs.source() == source {
			return d
		}
		if d := deviceOf(d.Children, source); d != nil {
			return d
		}
	}
	return nil
}
