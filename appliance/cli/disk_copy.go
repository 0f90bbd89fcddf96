package cli

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/health"
)

func (s streams) diskCopy() *cli.Command {
	return s.command(spec{
		name: "copy", usage: "copy a disk in use, or a snapshot, to a new disk", args: "DISK[@SNAPSHOT] NEW",
		description: `NEW gets data of its own, as they were when the command was given, and may have another
scheme. Hosts go on meanwhile, and find NEW when it is whole. Copying continues even if this
command is interrupted; petal disk list shows how far it is. To give up, delete NEW.

NEW gets the access rules of DISK (initiators, CHAP, subnets), unless you give --to or --open.`,
		flags: nodeFlags(append([]cli.Flag{
			&cli.StringFlag{Name: "scheme", Usage: schemeUsage, DefaultText: "that of DISK"},
			noWaitFlag,
		}, exportFlags()...)...),
		run: func(c *call) error {
			if err := checkScheme(c); err != nil {
				return err
			}
			return c.makeDisk(api.NewDisk{Name: c.Args().Get(1), From: c.Args().First(), Copy: true, Scheme: c.String("scheme")})
		},
	})
}

var noWaitFlag = &cli.BoolFlag{Name: "no-wait", Usage: "return at once: copying goes on in the background"}

// awaitRenewed waits until a disk goes on with data that are being copied from it.
func (c *call) awaitRenewed(d api.Disk) (api.Disk, error) {
	if d.CopiedTo == "" || c.Bool("no-wait") {
		return d, nil
	}
	if d.Snapshots > 0 {
		c.say("petal: the snapshots that %s has stay as they are, and keep their space until they are deleted", d.Name)
	}
	to, err := c.node().Disk(c.Context.Context, d.CopiedTo)
	if err == nil {
		_, err = c.awaitCopy(to)
	}
	var gone *api.Error
	if !errors.As(err, &gone) || gone.Kind != api.NotFound {
		return d, err
	}
	if to.ID != "" {
		c.sayCopyLoss(to)
	}
	return c.node().Disk(c.Context.Context, d.Name)
}

// sayCopyLoss prints the event that says that a finished copy has unreadable blocks, if there is one.
func (c *call) sayCopyLoss(to api.Disk) {
	events, err := c.node().Events(c.Context.Context, 0)
	if err != nil {
		c.say("petal: cannot check whether all blocks could be copied: %v; `petal events` shows it", err)
	}
	if i := slices.IndexFunc(events, func(e api.Event) bool { return e.Condition == string(health.CopyDamaged) && e.About.ID == to.ID }); i >= 0 {
		c.say("petal: %s", events[i].Text)
	}
}

// awaitCopy waits until a disk is whole that is being copied, and shows the progress.
func (c *call) awaitCopy(d api.Disk) (api.Disk, error) {
	ctx, cancel := c.untilSignal()
	defer cancel()
	node, line := c.node(), progressLine{c: c}
	defer line.clear()
	poll := time.NewTicker(drainPoll)
	defer poll.Stop()
	name := d.Name
	if d.Copy != nil && d.Copy.Replaces {
		name = d.Copy.Of
	}
	var silent error // why the node does not say how far it is
	for d.Copy != nil {
		if silent == nil {
			line.say(fmt.Sprintf("%s: %s", name, copyWord(d.Copy)))
		} else {
			line.say(fmt.Sprintf("%s: copying goes on in the background, but %v", name, silent))
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
		}
		now, err := node.Disk(ctx, d.Name)
		var gone *api.Error
		switch {
		case ctx.Err() != nil:
			return d, hinted{fmt.Errorf("interrupted: the copying to %s goes on in the background", d.Name),
				fmt.Sprintf("`petal disk list` shows how far it is, and `petal disk delete %s` gives it up", d.Name)}
		case errors.As(err, &gone) && gone.Kind == api.NotFound:
			return d, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("disk %q was deleted before it was whole", d.Name), Advice: "`petal events` shows when"}
		case err == nil:
			d = now
		}
		silent = err
	}
	return d, nil
}

// copyWord says how far a copy is.
func copyWord(x *api.Copy) string {
	text := fmt.Sprintf("%d %% copied", x.Percent)
	if x.Pass > 1 {
		text += " of what has changed meanwhile"
	}
	if x.Waits != "" {
		text += ", waits: " + x.Waits
	}
	return text
}
