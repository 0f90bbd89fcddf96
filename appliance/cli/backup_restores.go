package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/config"
)

var backupRestoresCommand = spec{
	name: "restores", usage: "list the restores that the cluster runs, or has completed in the last week",
	description: `To resume a restore that has failed or needs the key, repeat "petal backup restore" with
--lend-key, and with the store, the backup and the name that this list shows.`,
	flags: nodeFlags(),
	run: func(c *call) error {
		list, err := c.node().Restores().List(c.ctx())
		return show(c, list, err, showRestores)
	},
}

func showRestores(w io.Writer, list []api.BackupRestore) {
	rows := make([][]string, len(list))
	for i, r := range list {
		rows[i] = []string{r.Name, r.Store, r.Backup, r.Taken.Local().Format(time.DateTime), orDash(r.Host), restoreState(r)}
	}
	columns(w, []string{"name", "store", "backup", "taken", "host", "state"}, rows)
}

func restoreState(r api.BackupRestore) string {
	switch {
	case r.State == api.RestoreRunning && r.Seconds > 0:
		return fmt.Sprintf("running on %s (%d%%), %v left", r.Node, r.Percent, time.Duration(r.Seconds)*time.Second)
	case r.State == api.RestoreRunning:
		return fmt.Sprintf("running on %s (%d%%)", r.Node, r.Percent)
	case r.State == api.RestoreDone && r.Loss != "":
		return "done, DATA LOST: " + r.Loss
	case r.State == api.RestoreWaiting && r.Error != "":
		return "trying again: " + r.Error
	case r.Error != "":
		return r.State + ": " + r.Error
	}
	return r.State
}

var backupCancelCommand = spec{
	name: "cancel", usage: "cancel a restore that the cluster runs", args: "NAME",
	description: `NAME is the name of the new disk. The cluster deletes what it has restored so far. If the
restore is complete, the disk stays, and only disappears from "petal backup restores".`,
	flags: nodeFlags(),
	run: onName("cancelled", func(node *api.Client, ctx context.Context, name string) error {
		return node.Restores().Cancel(ctx, name)
	}),
}

// checkLending refuses to send a key that the cluster would not use. Only a node could tell which of several keys fits, and an
// intruder there would choose that of another store.
func checkLending(c *call, keys backup.Keys) error {
	store, err := namedStore(c)
	switch {
	case err != nil:
		return err
	case !store.LendKey:
		return &api.Error{Kind: api.Forbidden, Message: fmt.Sprintf("store %s does not allow lending the private key to the nodes", store.Name),
			Advice: fmt.Sprintf("leave out --lend-key, or have an admin run `petal backup store set %s --lend-key`", store.Name)}
	case len(keys) > 1:
		return c.misuse(fmt.Sprintf("the identity file has %d private keys, but --lend-key sends only one", len(keys)),
			"copy the key of this backup to a file of its own")
	}
	return nil
}

// restoreInCluster lends the key to the cluster, and follows the restore that it runs.
func restoreInCluster(c *call, keys backup.Keys, host string) error {
	if err := checkLending(c, keys); err != nil {
		return err
	}
	node := c.node()
	n := api.NewRestore{RestoredDisk: restoredDiskOf(c), Store: c.arg(0), Backup: c.arg(1), Origin: c.String("origin"), SecretKey: keys.Secret(),
		Host: host, Salvage: c.Bool(salvageFlag.Name), DefaultSettings: c.Bool("default-settings")}
	before, err := c.before()
	if err != nil {
		return err
	} else if !before.IsZero() {
		n.Before = &before
	}
	if until := momentOf(n.Backup); !until.IsZero() {
		n.Until = &until
	}
	r, err := node.Restores().Start(c.ctx(), n)
	if err != nil || c.Bool("no-wait") {
		return c.line(r, err, "%s is being restored from %s in the background", r.Name, r.Backup)
	}
	c.say("petal: the cluster restores %s of %s, and holds the private key until it is done", r.Backup, r.Taken.Local().Format(time.DateTime))
	if r, err = c.awaitRestore(node, r); err != nil {
		return err
	}
	if r.State != api.RestoreDone {
		failure := error(&api.Error{Kind: api.Unavailable, Message: r.Error})
		if r.Loss != "" {
			failure = fmt.Errorf("%w: %s", errDamage, r.Error)
		}
		return config.WithHint(failure, strings.TrimPrefix(fmt.Sprintf("%s; to resume, run the command again for %s; to cancel, run `petal backup cancel %s`",
			r.Hint, r.Backup, r.Name), "; "))
	}
	d, err := node.Disk(c.ctx(), r.Name)
	if err := show(c, d, err, showNewDisk); err != nil {
		return err
	}
	c.sayIfNotBackedUp(d)
	for _, lost := range r.Lost {
		c.say("petal: lost %d bytes at offset %d", lost.Length, lost.Offset)
	}
	if r.Error != "" {
		err = &api.Error{Kind: api.InUse, Message: r.Error, Advice: r.Hint}
	} else {
		c.sayHowToReach(r.Host, d.Name)
	}
	if r.Loss != "" {
		err = errors.Join(config.WithHint(fmt.Errorf("%w: %s", errDamage, r.Loss), "the rest is restored; another backup may have the lost data"), err)
	}
	return err
}

// nodeAway is how long a command that follows a restore waits for its node.
const nodeAway = 10 * time.Minute

// awaitRestore shows the progress of a restore until it is done, or needs a person.
func (c *call) awaitRestore(node *api.Client, r api.BackupRestore) (api.BackupRestore, error) {
	hint := fmt.Sprintf("`petal backup restores` shows the progress, and `petal backup cancel %s` cancels the restore", r.Name)
	answered := time.Now()
	err := c.await("the restore", hint, func(ctx context.Context) (string, bool, error) {
		list, err := node.Restores().List(ctx)
		if away := api.IsKind(err, api.Unreachable) || api.IsKind(err, api.Unavailable); away && time.Since(answered) < nodeAway {
			return fmt.Sprintf("the restore continues in the background, but %v", err), false, nil
		} else if err != nil {
			return "", false, config.WithHint(err, "the restore continues in the background; "+hint)
		}
		answered = time.Now()
		at := slices.IndexFunc(list, func(x api.BackupRestore) bool { return x.Name == r.Name && x.State != api.RestoreCancelling })
		if at < 0 {
			return "", false, &api.Error{Kind: api.NotFound, Message: fmt.Sprintf("the restore of disk %q was cancelled", r.Name),
				Advice: "`petal status events` shows by whom"}
		}
		r = list[at]
		return fmt.Sprintf("restoring %s %s", bar(uint64(min(r.Percent, 100)), 100), restoreState(r)),
			r.State != api.RestoreWaiting && r.State != api.RestoreRunning, nil
	})
	return r, err
}
