package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/cluster/meta/change"
)

var diskCopyCommand = spec{
	name: "copy", usage: "copy a disk or a snapshot to a new disk", args: "DISK[@SNAPSHOT] NEW",
	description: `NEW is an independent copy of DISK as it was when the command started, and may have a
different scheme. Hosts can keep using DISK. NEW becomes visible to hosts when the copy
is complete. It inherits the access rules of DISK (initiators, CHAP, subnets), unless
you give --host, --allow or --open.

The copy continues if this command is interrupted, and "petal disk list" shows its
progress. To cancel it, delete NEW. The exit status is 6 if NEW is created, but lacks
data that DISK has lost.`,
	flags: nodeFlags(append([]cli.Flag{
		&cli.StringFlag{Name: "scheme", Usage: schemeUsage, DefaultText: "the scheme of DISK"},
		&cli.StringFlag{Name: "home", Usage: homeUsage, DefaultText: api.NoHome},
		classFlag("the class of DISK"), sealedClassFlag(),
		noWaitFlag,
		labelFlag(),
	}, exportFlags()...)...),
	run: func(c *call) error {
		if err := checkScheme(c); err != nil {
			return err
		}
		return c.createDisk(api.NewDisk{Name: c.arg(1), From: c.arg(0), Copy: true, Scheme: c.String("scheme"), Home: c.String("home"),
			Class: c.String("class"), SealedClass: c.String("sealed-class")})
	},
}

var noWaitFlag = &cli.BoolFlag{Name: "no-wait", Usage: "return immediately and copy in the background"}

// conversion is the outcome of a command that replaces the data of a disk with a copy.
type conversion struct {
	disk       api.Disk // as it is afterwards
	copy       api.Disk // as it was last seen; zero if the command has not seen it
	unreadable string   // the text of the event about unreadable blocks in the copy, or ""
}

// awaitReplacement waits until a disk has switched to the new copy of its data.
func (c *call) awaitReplacement(d api.Disk) (x conversion, err error) {
	x.disk = d
	if d.CopiedTo == "" || c.Bool("no-wait") {
		return x, nil
	}
	if x.copy, err = c.node().Disk(c.ctx(), d.CopiedTo); err == nil {
		x.copy, err = c.awaitCopy(x.copy)
	}
	if !api.IsKind(err, api.NotFound) { // the temporary disk disappears once its data has replaced that of d
		return x, err
	}
	canceled := false
	if x.copy.ID != "" {
		x.unreadable, canceled = c.copyLoss(x.copy)
	}
	if canceled {
		return x, &api.Error{Kind: api.InUse, Message: fmt.Sprintf("disk %q is unchanged, because a part of its new data was lost", d.Name),
			Advice: "`petal status` on each node counts the read and checksum errors of its drives; replace a failing drive, and repeat the command"}
	}
	x.disk, err = c.node().Disk(c.ctx(), d.Name)
	return x, err
}

// showConverted prints the disk. It returns the error of lacksData if the conversion is complete, and its result lacks data.
func (c *call) showConverted(x conversion, err error) error {
	if err := show(c, x.disk, err, showDisk); err != nil || c.Bool("no-wait") {
		return err
	}
	if x.unreadable != "" {
		return lacksData("%s", x.unreadable)
	}
	return lossOf(x.disk)
}

// copyLoss returns the text of the event about unreadable blocks in a finished copy, or "". It also reports whether the cluster
// has canceled the copy.
func (c *call) copyLoss(to api.Disk) (unreadable string, canceled bool) {
	events, err := c.node().Events(c.ctx(), 0)
	if err != nil {
		c.say("petal: cannot check whether all blocks could be copied: %v; `petal status events` reports any unreadable blocks", err)
	}
	if i := slices.IndexFunc(events, func(e api.Event) bool { return e.Condition == string(health.CopyDamaged) && e.About.ID == to.ID }); i >= 0 {
		unreadable = events[i].Text
	}
	return unreadable, slices.ContainsFunc(events, func(e api.Event) bool { return e.Code == string(change.CopyCanceled) && e.About.ID == to.ID })
}

// awaitCopy shows the progress of a disk that is being copied, and returns the disk when it is complete.
func (c *call) awaitCopy(d api.Disk) (api.Disk, error) {
	if d.Copy == nil {
		return d, nil
	}
	node, name := c.node(), d.Name
	if d.Copy.Replaces {
		name = d.Copy.Of
	}
	hint := fmt.Sprintf("`petal disk list` shows the progress, and `petal disk delete %s` cancels the copy", d.Name)
	err := c.await("the copy to "+d.Name, hint, func(ctx context.Context) (string, bool, error) {
		now, err := node.Disk(ctx, d.Name)
		switch {
		case api.IsKind(err, api.NotFound) || err == nil && now.ID != d.ID && !d.Copy.Replaces:
			return "", false, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("disk %q was deleted before the copy was complete", d.Name),
				Advice: "`petal status events` shows when"}
		case ctx.Err() != nil:
			return "", false, ctx.Err()
		case err != nil:
			return fmt.Sprintf("%s: the copy continues in the background, but %v", name, err), false, nil
		}
		if d = now; d.Copy == nil {
			return "", true, nil
		}
		return name + ": " + copyProgress(d.Copy), false, nil
	})
	return d, err
}

func copyProgress(x *api.Copy) string {
	text := fmt.Sprintf("%d%% copied", x.Percent)
	if x.Verifying {
		text += fmt.Sprintf(", and %d%% read back", x.Verified)
	} else if x.Replaces && x.Snapshot != "" {
		text += " of snapshot " + x.Snapshot
	} else if x.Pass > 1 {
		text += " of the changes since the previous pass"
	}
	if x.Waits != "" {
		text += ", waiting: " + x.Waits
	}
	return text
}

var diskFlattenCommand = spec{
	name: "flatten", usage: "make a clone independent of its origin", args: "CLONE",
	description: `A clone shares data with the disk that it was created from. This command copies the
shared data and the clone's snapshots, so that you can delete the original disk and get
its space back.
Hosts can keep using the clone. The exit status is 6 if the result lacks lost data.`,
	flags: nodeFlags(noWaitFlag),
	run: func(c *call) error {
		d, err := c.node().ChangeDisk(c.ctx(), c.arg(0), api.DiskChange{Flatten: true})
		if err != nil {
			return err
		}
		x, err := c.awaitReplacement(d)
		if err == nil && x.disk.CopiedTo == "" && x.disk.Clone {
			return copyCancelled(x.disk)
		}
		return c.showConverted(x, err)
	},
}

// copyCancelled returns the error for a disk that is unchanged because the copy of its data was cancelled.
func copyCancelled(d api.Disk) error {
	return &api.Error{Kind: api.InUse, Message: fmt.Sprintf("disk %q is unchanged, because the copy was cancelled", d.Name),
		Advice: "`petal status events` shows when"}
}
