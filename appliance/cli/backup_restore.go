package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/config"
	"petal/appliance/transfer"
	"petal/cluster/meta/disks"
	"petal/cluster/phrase"
)

const likeOriginal = "the original's"

var backupRestoreCommand = spec{
	name: "restore", usage: "restore a backup as a new disk or an image file", args: "STORE DISK[@BACKUP] [NAME]", must: "--identity FILE",
	description: `BACKUP is an ID from "petal backup list", the name of a snapshot, or a time such as
2026-12-24 or 2026-12-24T18:00, which selects the last backup taken up to the end of that
day or minute. The default is the newest backup. The exit status is 6 if the backup is
restored, but its disk had lost data.

Creates the disk NAME, with the snapshot that was backed up, and gives it to the host that
--host names. Without one, the disk is not exported. Until it is complete, it is named
NAME.restore-....

The disk gets the labels, limits, scheme and other settings of the original, and so joins
the policies that select those labels. For a trial or a scratch copy, add --default-settings.

With --lend-key, the cluster runs the restore, and keeps the private key in memory until it
ends. STORE must name a store that allows this, and the identity file must hold one key.

Otherwise the key stays in the command. If that is interrupted, run it again for the same
backup to resume. To cancel, delete the temporary disks.

With --image in place of NAME, writes a sparse raw image, and needs no cluster. The file
appears only when it is complete, and an interrupted run resumes too.

Damaged files of the backup do not matter if later backups of the chain replace their data.
Otherwise the command fails, unless --salvage is given. It then restores the rest, lists the
lost ranges, and exits with status 6.

` + storeHelp,
	flags: nodeFlags(catalogFlags(identityFlag, salvageFlag, hostFlag(),
		&cli.BoolFlag{Name: "lend-key", Usage: "send the private key to the nodes, which then run the restore"},
		&cli.BoolFlag{Name: "no-wait", Usage: "with --lend-key, return as soon as the cluster has begun the restore"},
		&cli.StringFlag{Name: "image", Usage: "write the disk to the new file `FILE`"},
		&cli.StringFlag{Name: "scheme", Usage: schemeUsage, DefaultText: likeOriginal},
		&cli.StringFlag{Name: "home", Usage: homeUsage, DefaultText: likeOriginal},
		classFlag(likeOriginal), sealedClassFlag(),
		&cli.BoolFlag{Name: "default-settings", Usage: "give the disk the settings of a new disk, and not those of the original"},
	)...),
	run: runBackupRestore,
}

func runBackupRestore(c *call) error {
	if err := checkRestoreArgs(c); err != nil {
		return err
	}
	keys, err := identityOf(c)
	if err != nil {
		return err
	}
	host, err := c.host()
	if err != nil {
		return err
	}
	if c.Bool("lend-key") {
		return restoreInCluster(c, keys, host)
	}
	if host != "" {
		_, err := c.node().Hosts().Change(c.ctx(), host, api.HostChange{RequireCHAP: []string{c.arg(2)}})
		if e, ok := errors.AsType[*api.Error](err); ok && e.Kind == api.Forbidden {
			e.Advice += "; with --lend-key, the role creator is enough"
		}
		if err != nil {
			return err
		}
	}
	return withCatalog(c, keys, func(ctx context.Context, store *backup.Store, catalog *backup.Catalog) error {
		b, err := findBackup(c, catalog, c.arg(1))
		if err != nil {
			return err
		}
		chain, err := openChain(ctx, c, store, catalog, b, keys)
		if err != nil {
			return err
		}
		c.say("petal: restoring %s", b.Describe())
		for _, text := range catalog.Caveats(b) {
			c.warn(text)
		}
		r := &restore{c, chain, b, newProgressBar(c, "restoring", chain.Backups), catalog.LossAdvice(b)}
		if c.IsSet("image") {
			return r.toImage(ctx, c.String("image"))
		}
		original, err := originalOf(ctx, c, store, b, keys)
		if err != nil {
			return err
		}
		return r.toDisk(ctx, c.node(), host, original)
	})
}

// originalOf returns the settings that the restored disk inherits, or nil. If the backup lacks them, its disk may still exist.
func originalOf(ctx context.Context, c *call, store *backup.Store, b backup.Backup, keys backup.Keys) (*api.RestoredDisk, error) {
	if c.Bool("default-settings") {
		return nil, nil
	}
	if settings, err := store.DiskSettings(ctx, b, keys); settings != nil || err != nil {
		return settings, err
	}
	all, err := c.node().Disks(ctx)
	at := slices.IndexFunc(all, func(d api.Disk) bool { return d.ID == b.DiskID })
	if at < 0 {
		return nil, err
	}
	d := all[at]
	return &api.RestoredDisk{Scheme: d.Scheme, Class: d.Class, SealedClass: d.SealedClass, Home: d.Home, Labels: d.Labels, Limits: d.Limits,
		WriteBack: d.WriteBack, ReadOnly: d.ReadOnly, OffloadByMap: d.OffloadByMap}, nil
}

func checkRestoreArgs(c *call) error {
	image := c.String("image")
	switch info, err := os.Stat(image); {
	case !c.IsSet(identityFlag.Name):
		return c.misuse("--identity is missing", "name the file with the private key, which `petal backup store keygen` has written")
	case c.IsSet("image") == (c.NArg() == 3):
		return c.misuse("it needs either the name of a new disk or --image", "give exactly one of them")
	case c.Bool("no-wait") && !c.Bool("lend-key"):
		return c.misuse("--no-wait needs a restore that the cluster runs", "add --lend-key, which sends the private key to the nodes, or leave the flag out")
	case c.Bool("lend-key") && (c.IsSet("image") || !isStoreName(c.arg(0))):
		return c.misuse("--lend-key needs the name of one of the cluster's stores, and a new disk", "see `petal backup store list`, or leave the flag out")
	case !c.IsSet("image"):
		return cmp.Or(asMisuse(c, disks.CheckDiskName(c.arg(2))), checkScheme(c))
	case slices.ContainsFunc([]string{"scheme", "home", "class", "sealed-class", "default-settings", "host"}, c.IsSet):
		return c.misuse("--scheme, --class, --sealed-class, --home, --default-settings and --host do not apply to an image", "leave them out")
	case image == "" || image == "-" || err == nil && !info.Mode().IsRegular():
		return c.misuse("--image must name a new file", "restore to a file, and then copy that file to its destination")
	}
	return nil
}

func restoredDiskOf(c *call) api.RestoredDisk {
	return api.RestoredDisk{Name: c.arg(2), Scheme: c.String("scheme"), Home: c.String("home"), Class: c.String("class"), SealedClass: c.String("sealed-class")}
}

// restore is a restore that the command runs itself.
type restore struct {
	c      *call
	chain  *backup.Chain
	last   backup.Backup
	bar    *progressBar
	advice string // where to look for data that the backup lacks
}

func (r *restore) toImage(ctx context.Context, path string) error {
	loss, err := restoreImage(ctx, r.c, r.chain, path, backup.ReadOptions{Progress: r.bar.add})
	if r.bar.line.clear(); err == nil {
		err = r.reportLoss(loss, r.chain.Lost(), path+" has zeros there")
	}
	return r.c.line(map[string]any{"image": path, "size": r.last.Size, "backup": r.last.ID}, err, "%s %s", path, size(r.last.Size))
}

func (r *restore) toDisk(ctx context.Context, node *api.Client, host string, original *api.RestoredDisk) error {
	c := r.c
	work := &transfer.Restore{Chain: r.chain, Salvage: c.Bool(salvageFlag.Name), Progress: r.bar.add, Skipped: r.bar.skip}
	work.Disk, work.Layout = transfer.Inherit(restoredDiskOf(c), original)
	d, err := work.Run(ctx, node)
	if r.bar.line.clear(); err != nil {
		return r.resumable(err, work.Disk.Name)
	}
	if original == nil && !c.Bool("default-settings") {
		c.warn(transfer.NoSettings)
	}
	var notGiven error
	if host != "" {
		d, notGiven = giveToHost(ctx, node, d, host)
	}
	if err := show(c, d, nil, showNewDisk); err != nil {
		return err
	}
	c.sayIfNotBackedUp(d)
	if notGiven == nil {
		c.sayHowToReach(host, d.Name)
	}
	if work.Rereads() {
		c.say("petal: the disk can be used now; reading it, to find out whether it has lost blocks")
	}
	loss, err := work.Loss(ctx, nil)
	if err != nil {
		return errors.Join(config.WithHint(fmt.Errorf("the disk is restored, but it is unknown whether it has lost blocks: %w", err),
			"`petal status` reports lost blocks, and `petal backup verify STORE --identity FILE` checks the backup"), notGiven)
	}
	lost := r.reportLoss(loss, work.Lost(), "hosts get an I/O error when they read it")
	return errors.Join(cmp.Or(lost, lossOf(d)), notGiven)
}

// sayIfNotBackedUp points out a restored disk that no policy has taken over, although its original had backups.
func (c *call) sayIfNotBackedUp(d api.Disk) {
	if len(d.BackedUpTo) == 0 && !c.Bool("default-settings") {
		c.say("petal: no policy backs up disk %s; if it replaces the original, run `petal backup plan set %[1]s --store STORE`", d.Name)
	}
}

// giveToHost returns the disk as it is afterwards, even if that fails.
func giveToHost(ctx context.Context, node *api.Client, d api.Disk, host string) (api.Disk, error) {
	give := api.HostChange{AddDisks: []string{d.Name}, RequireCHAP: []string{d.Name}}
	if _, err := node.Hosts().Change(api.BindDisk(ctx, d.Name, d.ID), host, give); err != nil {
		return d, config.WithHint(fmt.Errorf("the disk is restored, but host %s did not get it: %w", host, err),
			fmt.Sprintf("%s; then run `petal host set %s --add-disk %s`", cmp.Or(phrase.HintOf(err), "check `petal status`"), host, d.Name))
	}
	if now, err := node.Disk(ctx, d.Name); err == nil && now.ID == d.ID {
		d = now
	}
	return d, nil
}

// resumable extends the hint of an error with how to resume the restore, unless its name is taken or it does not fit.
func (r *restore) resumable(err error, name string) error {
	if api.IsKind(err, api.Exists) || api.IsKind(err, api.NoSpace) {
		return err
	}
	hint := fmt.Sprintf("to resume, run the command again for %s; to cancel, delete any disks whose names begin with %s",
		r.last, disks.RestoringPrefix(name))
	if first := phrase.HintOf(err); first != "" {
		hint = first + "; " + hint
	}
	return config.WithHint(err, hint)
}

// reportLoss returns the error for data that a salvage has given up, or that the disk had lost before, or nil. The argument
// fate says what has become of the unreadable blocks.
func (r *restore) reportLoss(loss backup.Loss, lost []api.Range, fate string) error {
	salvaged := reportSalvage(r.c, lost, fate)
	switch {
	case !loss.Any():
		return salvaged
	case loss.Bytes == 0:
		return errors.Join(salvaged, config.WithHint(fmt.Errorf("%w: %s", errDamage, loss), r.advice))
	}
	return errors.Join(salvaged, config.WithHint(fmt.Errorf("%w: %s, and %s", errDamage, loss, fate), "the rest is restored; "+r.advice))
}
