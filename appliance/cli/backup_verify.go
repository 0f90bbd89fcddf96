package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

var backupVerifyCommand = spec{
	name: "verify", usage: "check that the backups in a store are intact", args: "STORE [DISK[@BACKUP]]",
	description: `Reads the backups and compares them with their checksums. With --identity it also
decrypts and decompresses them, which shows that the key fits. Given DISK@BACKUP, it
checks that backup and those that it builds on. The exit status is 6 if a backup is
damaged or builds on a damaged one, or if its disk had lost data. With --identity, it says
whether the last backup of a damaged chain can still be restored. A backup that cannot be
checked does not stop the check of the others.

` + storeHelp,
	flags: nodeFlags(catalogFlags(identityFlag, &cli.BoolFlag{Name: "quick", Usage: "check only that all files exist and have the right size"})...),
	run:   runBackupVerify,
}

// verified is the result of verifying one backup.
type verified struct {
	Backup  string `json:"backup"`
	Intact  bool   `json:"intact"`
	Problem string `json:"problem,omitempty"`
}

func runBackupVerify(c *call) error {
	if c.Bool("quick") && c.IsSet(identityFlag.Name) {
		return c.misuse("--quick contradicts --identity", "leave one of them out")
	}
	keys, err := identityOf(c)
	if err != nil {
		return err
	}
	return withCatalog(c, keys, func(ctx context.Context, store *backup.Store, catalog *backup.Catalog) error {
		if err := catalog.CheckName(c.arg(1)); err != nil {
			return err
		}
		list, ignored := catalog.Of(c.arg(1)), len(catalog.Ignored)
		unlisted := catalog.CheckDescribed(c.arg(1))
		if strings.Contains(c.arg(1), "@") {
			b, err := findBackup(c, catalog, c.arg(1))
			if err != nil {
				return err
			}
			list, ignored, unlisted = catalog.Lineage(b), 0, nil
		}
		if len(list) == 0 && ignored == 0 {
			return cmp.Or(unlisted, error(&api.Error{Kind: api.NotFound, Message: "there are no backups to verify",
				Advice: "check the store and the name of the disk"}))
		}
		bar := newProgressBar(c, "verifying", list)
		results, damaged, unchecked := verifyAll(ctx, store, list, backup.VerifyOptions{Quick: c.Bool("quick"), Keys: keys, Progress: bar.add,
			Harmless: func(d *backup.Damage) { c.warn(d.Key + ": " + api.OneLine(d.What)) }})
		bar.line.clear()
		if keys != nil && unchecked == nil {
			tryRestores(ctx, c, store, catalog, keys, list, results)
		}
		if err := show(c, results, ctx.Err(), showVerified); err != nil {
			return err
		}
		if keys == nil && slices.ContainsFunc(list, func(b backup.Backup) bool { return b.Loss == nil }) {
			c.say("petal: backups of petal 0.3 do not record whether the disk had lost blocks; add --identity to check that")
		}
		switch lacking := len(slices.DeleteFunc(results, func(r verified) bool { return r.Intact })) - damaged; {
		case damaged+ignored > 0:
			return config.WithHint(fmt.Errorf("%w: missing or damaged files affect %s", errDamage, phrase.Count(damaged+ignored, "backup")),
				"run `petal backup now DISK --full`, and find out what has changed the files of the store; "+
					"with --identity and DISK@ID, this command tells "+
					"whether a backup that builds on a damaged one can be restored; otherwise `petal backup restore --salvage` restores what is left")
		case unchecked != nil || unlisted != nil:
			return cmp.Or(unchecked, unlisted)
		case lacking > 0:
			return config.WithHint(fmt.Errorf("%w: %s of a disk that had lost data", errDamage, phrase.Count(lacking, "backup")),
				"the remaining data can be restored; an earlier backup that is intact may have the lost data")
		}
		return nil
	})
}

const buildsOnDamage = "it builds on a backup that is damaged or missing"

// tryRestores adds to the results whether the last backup of each chain can be restored although it builds on a damaged one. That
// takes another read of the chain, which would be too expensive for every backup.
func tryRestores(ctx context.Context, c *call, store *backup.Store, catalog *backup.Catalog, keys backup.Keys, list []backup.Backup, results []verified) {
	continued := map[string]bool{}
	for _, b := range list {
		continued[b.Parent] = true
	}
	for i, b := range list {
		if continued[b.ID] || results[i].Problem != buildsOnDamage || ctx.Err() != nil {
			continue
		}
		chain, err := store.OpenChain(ctx, catalog, b, backup.ChainOptions{Keys: keys})
		if err == nil {
			bar := newProgressBar(c, "trying to restore "+b.String(), chain.Backups)
			err = chain.Check(ctx, backup.ReadOptions{Progress: bar.add})
			bar.line.clear()
		}
		if _, damaged := errors.AsType[*backup.Damage](err); damaged {
			results[i].Problem += ", and can be restored only with --salvage"
		} else if err == nil {
			results[i].Problem += ", but a restore does not need the damaged files"
		} else {
			results[i].Problem += "; a restore could not be tried: " + api.OneLine(err.Error())
		}
	}
}

// verifyAll verifies a list in which each backup comes after its parent. It also counts those that are damaged or
// build on a damaged one. The error is the first that has prevented a check.
func verifyAll(ctx context.Context, store *backup.Store, list []backup.Backup, o backup.VerifyOptions) (results []verified, damaged int, first error) {
	const maxOutages = 3 // backups in a row; each may wait minutes for the store
	results, bad, unchecked, outages := []verified{}, map[string]bool{}, map[string]bool{}, 0
	var err error
	children, losses := map[string]int{}, map[string]backup.Losses{} // by ID; losses are kept until the last child has used them
	for _, b := range list {
		children[b.Parent]++
	}
	for _, b := range list {
		problem := ""
		o.Losses = new(losses[b.Parent])
		if outages < maxOutages && !api.IsKind(err, api.Unreachable) && ctx.Err() == nil {
			if err, outages = store.Verify(ctx, b, o), outages+1; !api.IsKind(err, api.Unavailable) {
				outages = 0
			}
		}
		if err == nil && b.Archived && !unchecked[b.Parent] { // an earlier backup cannot even be listed
			err = b.NeedsArchive()
		}
		if children[b.Parent]--; children[b.Parent] == 0 {
			delete(losses, b.Parent)
		}
		if children[b.ID] > 0 {
			losses[b.ID] = *o.Losses
		}
		switch damage, ok := errors.AsType[*backup.Damage](err); {
		case ok:
			problem = damage.Key + ": " + api.OneLine(damage.What)
		case b.Broken || bad[b.Parent]:
			problem = buildsOnDamage
		}
		switch {
		case problem != "":
			bad[b.ID] = true
		case err != nil:
			problem, first, unchecked[b.ID] = "not checked: "+api.OneLine(err.Error()), cmp.Or(first, err), true
		case unchecked[b.Parent]:
			problem, unchecked[b.ID] = "it builds on a backup that was not checked", true
		case len(o.Keys) > 0:
			problem = o.Losses.Of(b).String()
		case b.HasLoss():
			problem = b.Loss.String()
		}
		results = append(results, verified{b.String(), problem == "", problem})
	}
	return results, len(bad), first
}

func showVerified(w io.Writer, results []verified) {
	rows := make([][]string, len(results))
	for i, r := range results {
		rows[i] = []string{r.Backup, cmp.Or(r.Problem, "intact")}
	}
	columns(w, []string{"backup", "result"}, rows)
}
