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
	dropped := exists(dropIn)
	for line := range strings.Lines(f.fstab) {
		words := strings.Fields(line)
		if len(words) < 4 || !slices.Contains(strings.Split(words[3], ","), setupMark) {
			continue
		}
		places = append(places, words[1])
		d := deviceOf(f.devices, strings.TrimPrefix(words[0], "UUID="))
		if d != nil && d.Mounted != "" {
			add("unmount "+words[1], "umount", words[1])
		}
		if d != nil && destroy != "" {
			add("ERASE "+d.String(), "wipefs", "--all", d.Path)
		}
	}
	if len(places) > 0 {
		add("", "sed", "-i", "/[ ,]"+setupMark+"[ ,]/d", fstab)
	}
	if dropped {
		add("", "rm", "-f", dropIn)
	}
	if f.systemd && (len(places) > 0 || dropped) {
		add("", "systemctl", "daemon-reload")
	}
	if destroy != "" {
		steps = append(steps, eraseDirs(conf, places, exists)...)
	}
	if f.kept || writtenBySetup(f.config) {
		add("keep petal.toml as "+undoneConfig, "mv", "-f", config.DefaultFile, undoneConfig)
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

// deviceOf returns the device whose file system has the given UUID, or nil.
func deviceOf(all []device, uuid string) *device {
	for i := range all {
		d := &all[i]
		if fs := d.brick(); fs != nil && fs.UUID == uuid {
			return d
		}
		if d := deviceOf(d.Children, uuid); d != nil {
			return d
		}
	}
	return nil
}
