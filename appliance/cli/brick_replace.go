package cli

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/appliance/offline"
	"petal/appliance/setup"
	"petal/cluster/phrase"
)

var brickReplaceCommand = spec{
	name: "replace", usage: "replace a dead or failing drive of the local node", args: "PATH",
	description: `PATH is the old drive, from "petal drive list". The node keeps running. Name the new
drive with --drive, or an empty directory with --with. Without either, an empty drive
must already be mounted at PATH.

If the old drive has failed, hangs or is missing, the command returns immediately, and
the new drive rebuilds the data from the other nodes. The command is refused if the old
drive has the only copy of some data. If the old drive works, the command waits while its
data is moved.

The new drive is encrypted if the node has a key, or with --encrypt. So this command also
converts a drive that is not encrypted; then run "petal drive erase" on the old drive.

The new drive keeps its journal where the old one did, unless that journal is lost or you
give --journal-path. An empty value keeps the journal in the new drive. The old journal
makes room: it is deleted if the old drive works, and otherwise moves to lost+found on
the new drive.

The command updates petal.toml, and unmounts the old drive if petal has mounted it. Run it
as root on the node's machine. If it is interrupted, run it again.`,
	flags: newBrickFlags(
		&cli.StringFlag{Name: "with", Usage: "use the empty directory `DIR` instead of a drive"},
		&cli.BoolFlag{Name: "accept-loss", Usage: "give up any data whose only copy is on the old drive; hosts get an I/O error when they read it"},
	),
	run: runBrickReplace,
}

func runBrickReplace(c *call) error {
	if c.String("drive") != "" && c.String("with") != "" {
		return c.misuse("--with contradicts --drive", "leave one of them out")
	}
	old, err := filepath.Abs(c.arg(0))
	if err != nil {
		return err
	}
	x, err := beginNewBrick(c, cmp.Or(c.String("with"), old))
	if err != nil {
		return err
	}
	r := api.BrickReplacement{Old: old, New: x.Path, AcceptLoss: c.Bool("accept-loss"), Check: true}
	if c.String("drive") != "" {
		r.New = ""
	}
	listed := slices.IndexFunc(x.conf.Bricks, func(b config.Brick) bool { return b.Path == old })
	_, err = x.node.ReplaceBrick(c.ctx(), r)
	// The old brick may be listed in petal.toml but unknown to the cluster. Then an earlier run of this
	// command has removed it from the cluster, or it was never in service.
	x.removed = api.IsKind(err, api.NotFound) && listed >= 0
	if err != nil && !x.removed {
		return err
	}
	if listed >= 0 && x.Journal == 0 && x.conf.Bricks[listed].Journal != config.DefaultJournal {
		x.Journal = x.conf.Bricks[listed].Journal
	}
	if listed >= 0 && !c.IsSet("journal-path") { // an empty value keeps the journal in the new brick
		x.JournalPath = x.conf.Bricks[listed].JournalPath
	}
	// The new brick must open in the class of the old one. Otherwise data of the class default could move to it.
	var class string
	var journalLost bool
	if st, err := x.node.Status(c.ctx()); err == nil {
		journalLost = slices.ContainsFunc(st.Bricks, func(b api.Brick) bool { return b.Path == old && b.JournalFailed })
		if b, err := findBrick(c.ctx(), x.node, st.Node, old); err == nil {
			x.Class, class = b.Class, cmp.Or(b.Class, api.DefaultClass)
			x.former.id, x.former.works = b.ID, inService(c.ctx(), x.node, old)
		}
	}
	if listed >= 0 && !journalLost {
		x.former.path = x.conf.Bricks[listed].JournalPath
	}
	// The directory may be a bare mount point, which looks like a new drive.
	if journalLost && x.JournalPath != "" && !c.IsSet("journal-path") && r.New != old {
		return c.misuse(fmt.Sprintf("the old brick has lost its journal in %s, so the new brick needs --journal-path", x.JournalPath),
			"name a directory on a drive that works, or write --journal-path= to keep the journal in the new brick; "+
				"`petal status` shows how to keep the old brick's drive instead")
	}
	if listed >= 0 && r.New == old {
		if err := x.checkKeptTable(x.conf.Bricks[listed], class); err != nil {
			return err
		}
	}
	removeOld := sync.OnceValue(func() error {
		return x.withoutFormerJournal(func() error {
			if r.New, r.Check = x.Path, false; x.removed {
				return nil
			}
			return x.awaitReplaced(r)
		})
	})
	if x.replaces = old; r.New == old {
		err = x.prepareInPlace()
	} else {
		err = x.add(func() error {
			if err := removeOld(); err != nil {
				return err
			}
			return forgetBrick(c.ctx(), x.node, old)
		})
	}
	if x.machine.DryRun {
		x.machine.progress("move the data of the old brick " + old + " to " + x.Path + ", and remove the old brick")
		return x.machine.showPlan(err)
	}
	if err == nil {
		err = removeOld()
	}
	if err == nil && x.Path == old {
		err = x.use()
	} else if err == nil {
		err = retireBrick(c, x.node, old)
	}
	return c.line(map[string]string{"replaced": old, "added": x.Path}, err,
		"replaced brick %s by a new brick at %s; `petal status --cluster` shows whether data is still being copied", old, x.Path)
}

// checkKeptTable returns an error if the old brick's table in petal.toml, which a replacement at the same path leaves
// unchanged, contradicts the new brick. The class is the name of the old brick's class, or "" if that is unknown.
func (x *newBrick) checkKeptTable(table config.Brick, class string) error {
	const again = "in the brick's [[brick]] table, and run the command again"
	switch {
	case filepath.Clean(table.JournalPath) != filepath.Clean(x.JournalPath):
		return config.WithHint(fmt.Errorf("--journal-path differs from %s, which a replacement at the same path does not edit", x.file.name),
			"set or remove journal_path "+again)
	case table.Class != "" && class != "" && !strings.EqualFold(strings.TrimSpace(table.Class), class):
		return config.WithHint(fmt.Errorf("brick %s is in class %s, but %s would put the new brick into class %s", x.Path, class, x.file.name, table.Class),
			fmt.Sprintf("set class = %q %s", class, again))
	}
	return nil
}

// prepareInPlace checks that an empty drive is mounted at the path of the brick that it replaces.
func (x *newBrick) prepareInPlace() error {
	if offline.HoldsBrick(x.Path) {
		return config.WithHint(fmt.Errorf("%s still holds a brick", x.Path), "name a new drive with --drive, or an empty directory with --with")
	}
	if err := x.checkJournal(); err != nil || x.machine.DryRun {
		return err
	}
	_, err := x.list()
	return err
}

// awaitReplaced repeats a request until the node has removed the old brick.
func (x *newBrick) awaitReplaced(r api.BrickReplacement) error {
	c := x.c
	var down []string
	return c.await("the drain of brick "+r.Old, "run the same command again to finish", func(ctx context.Context) (string, bool, error) {
		x.former.works = x.former.works && inService(ctx, x.node, r.Old)
		step, err := x.node.ReplaceBrick(ctx, r)
		if api.IsKind(err, api.NotFound) { // the node itself removes a brick that has never served and fails to open
			return "", true, nil
		}
		if len(step.Down) > 0 && !slices.Equal(step.Down, down) {
			c.say("petal: %s %s down, which can stall the move of the data; `petal status --cluster` shows what to do",
				phrase.Named("node", step.Down), phrase.Pick(len(step.Down), "is", "are"))
		}
		down = step.Down
		return fmt.Sprintf("brick %s: %s left", r.Old, phrase.Count(step.Links, "link")), step.Finished, err
	})
}

// retireBrick takes a replaced brick out of petal.toml, and unmounts its drive.
func retireBrick(c *call, node *api.Client, path string) error {
	if err := forgetBrick(c.ctx(), node, path); err != nil {
		return config.WithHint(err, "remove the [[brick]] of "+path+" from petal.toml, and run `systemctl reload petal`")
	}
	if !c.awaitClosed(node, path) {
		c.say("petal: the node has stopped using brick %s, but cannot close it while its drive hangs", path)
	}
	own, err := setup.Local().UnmountDrive(c.ctx(), path, func(step string) { c.say("petal: %s", step) })
	if err != nil {
		return config.WithHint(err, "the brick is replaced; unmount "+path+" and remove it from /etc/fstab")
	}
	if !own {
		c.say("petal: if a drive is mounted at %s, unmount it and remove it from /etc/fstab", path)
	}
	return nil
}
