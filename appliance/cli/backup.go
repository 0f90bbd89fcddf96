package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/backup"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

var backupCommand = group("backup", "back up disks to S3 or a directory; restore disks and single files",
	backupListCommand, backupNowCommand, backupRestoreCommand, backupServeCommand, backupVerifyCommand,
	backupPlanCommand, backupStoreCommand, backupRestoresCommand, backupCancelCommand,
).describe(`A store is a bucket or a directory. A plan says which disks go to a store, how often, and for
how long. A backup is one disk at one moment. To begin:
    petal backup store keygen key.txt
    petal backup store add nas /mnt/nas --recipient KEY
    petal backup plan set data --store nas
To get a file back, present the backup as a disk. The command prints how to mount it:
    petal backup serve nas data --identity key.txt
To get the whole disk back:
    petal backup restore nas data data-restored --identity key.txt --host web`)

// storeFlags returns the flags that describe how to reach a store, followed by the given ones.
func storeFlags(more ...cli.Flag) []cli.Flag {
	return append([]cli.Flag{
		&cli.StringFlag{Name: "endpoint", Usage: "the `URL` of the S3 service, such as https://s3.eu-central-1.amazonaws.com"},
		&cli.StringFlag{Name: "region", Usage: "the `REGION` of the bucket", DefaultText: "the one in the endpoint, or us-east-1"},
		&cli.StringFlag{Name: "key-file", Usage: "read the S3 credentials from `FILE`, which contains ACCESS-KEY:SECRET-KEY"},
		&cli.StringFlag{Name: "ca-file", Usage: "trust only the certificate authorities in `FILE` for the endpoint"},
		&cli.StringFlag{Name: "limit", Usage: "transfer at most `SIZE` per second, such as 50MiB", DefaultText: "no limit"},
	}, more...)
}

// catalogFlags returns the flags of the commands that read a store, followed by the given ones.
func catalogFlags(more ...cli.Flag) []cli.Flag {
	return append(storeFlags(
		&cli.StringFlag{Name: "origin", Usage: "use only the backups of the cluster with this `ORIGIN`, which \"petal backup list\" shows"},
		&cli.StringFlag{Name: "before", Usage: "ignore the backups that the store received at or after `TIME`, such as that of a break-in"},
	), more...)
}

var identityFlag = &cli.StringFlag{Name: "identity", Usage: "read the private key from `FILE`"}

const storeHelp = `STORE is the name of a store of the cluster, or a URL. With a name, a node fetches the files,
and only this cluster's backups count, unless --origin gives another origin or "all".
` + urlHelp

const urlHelp = `URL is s3://BUCKET/PATH, which requires --endpoint and --key-file, or the absolute path
of a directory. The cluster that made the backups is not needed.`

// storeConfig returns the settings of a store, given its URL and the flags of storeFlags.
func storeConfig(c *call, url string) (backup.Config, error) {
	cfg, err := storeAccess(c)
	if err != nil {
		return cfg, err
	}
	cfg.URL, cfg.Endpoint, cfg.Region = url, c.String("endpoint"), c.String("region")
	return cfg, asMisuse(c, cfg.Check())
}

// bandwidthLimit returns the bytes per second that --limit gives, or 0.
func (c *call) bandwidthLimit() (uint64, error) {
	if !c.IsSet("limit") {
		return 0, nil
	}
	return c.size("--limit", strings.TrimSuffix(c.String("limit"), "/s"))
}

// storeAccess returns the settings that --limit, --ca-file and --key-file give.
func storeAccess(c *call) (cfg backup.Config, err error) {
	if cfg.Limit, err = c.bandwidthLimit(); err != nil {
		return cfg, err
	}
	if cfg.CA, err = smallFile(c, "ca-file"); err != nil {
		return cfg, err
	}
	text, err := smallFile(c, "key-file")
	if err != nil {
		return cfg, err
	}
	if c.IsSet("key-file") {
		cfg.Credentials, err = backup.ParseCredentials(text)
	}
	return cfg, asMisuse(c, err)
}

// asMisuse converts an error with a hint to a usage error.
func asMisuse(c *call, err error) error {
	if err == nil {
		return nil
	}
	return c.misuse(err.Error(), phrase.HintOf(err))
}

// smallFile returns the text of the file that a flag names in UTF-8, or nil if the flag is not set.
// It accepts the encodings of config.Text, and converts certificates from DER to PEM.
func smallFile(c *call, flag string) ([]byte, error) {
	const limit = 1 << 20
	if !c.IsSet(flag) {
		return nil, nil
	}
	var text []byte
	f, err := os.Open(c.String(flag))
	if err == nil {
		defer f.Close()
		text, err = io.ReadAll(io.LimitReader(f, limit+1))
	}
	if failed, ok := errors.AsType[*fs.PathError](err); ok { // omit the path, which may be a secret that was given in place of a file
		return nil, c.misuse(fmt.Sprintf("the file of --%s cannot be read: %v", flag, failed.Err), "name a file that you may read")
	}
	if err != nil {
		return nil, err
	}
	if converted := pemOf(text); converted != nil {
		text = converted
	}
	decoded, err := config.Text(text)
	if len(text) > limit || err == nil && decoded == "" {
		return nil, c.misuse(fmt.Sprintf("the file of --%s is empty or larger than 1 MiB", flag), helpHint(c.Command.HelpName))
	}
	if err != nil && flag == "ca-file" {
		return nil, c.misuse("the file of --ca-file is not a certificate in PEM or DER format", "export the authority's certificate as X.509, without its key")
	} else if err != nil {
		return nil, c.misuse(fmt.Sprintf("the file of --%s: %v", flag, err), helpHint(c.Command.HelpName))
	}
	return []byte(decoded), nil
}

// identityOf returns the keys of --identity, or nil if the flag is not set.
func identityOf(c *call) (backup.Keys, error) {
	text, err := smallFile(c, identityFlag.Name)
	if text == nil {
		return nil, err
	}
	keys, err := backup.ParseKeys(text)
	return keys, asMisuse(c, err)
}

// parseMoment parses a time in the given zone, or one with its own zone. It returns the first and the last second of the
// day, the minute or the second that the text names. Both are zero if the text is not a time.
func parseMoment(text string, zone *time.Location) (first, last time.Time) {
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly} {
		switch t, err := time.ParseInLocation(layout, strings.Replace(text, " ", "T", 1), zone); {
		case err != nil:
		case layout == time.DateOnly:
			return t, t.AddDate(0, 0, 1).Add(-time.Second)
		case strings.Contains(layout, ":05"):
			return t, t
		default:
			return t, t.Add(time.Minute - time.Second)
		}
	}
	return first, last
}

// momentOf returns the end of the time that follows the @ of a backup's name, or zero.
func momentOf(reference string) time.Time {
	_, name, _ := strings.Cut(reference, "@")
	_, last := parseMoment(name, time.Local)
	return last
}

// before returns the time that --before gives, or zero.
func (c *call) before() (time.Time, error) {
	first, _ := parseMoment(c.String("before"), time.Local)
	if first.IsZero() && c.IsSet("before") {
		return first, c.misuse(fmt.Sprintf("--before %q is not a time", c.String("before")), "write a time such as 2026-12-24T18:00 or 2026-12-24T17:00:00Z")
	}
	return first, nil
}

func (c *call) warn(text string) { c.say("petal: warning: %s", text) }

// isStoreName reports whether an argument is the name of a store of the cluster, and not a URL or a path.
func isStoreName(arg string) bool {
	return arg != "" && !strings.ContainsAny(arg, "/:") && arg[0] != '.'
}

// namedStore returns the store of the cluster that the first argument names.
func namedStore(c *call) (api.BackupStore, error) {
	const hint = "name any other store by its URL or its absolute path"
	for _, flag := range storeFlags() {
		if name := flag.Names()[0]; c.IsSet(name) {
			return api.BackupStore{}, c.misuse(fmt.Sprintf("--%s does not apply to a store that is given by its name", name), "leave it out; "+hint)
		}
	}
	stores, err := c.node().BackupStores(c.ctx())
	if api.IsKind(err, api.Unreachable) {
		err = config.WithHint(err, phrase.HintOf(err)+"; without a node, give the store's URL or absolute path")
	}
	at := slices.IndexFunc(stores, func(x api.BackupStore) bool { return x.Name == c.arg(0) })
	if at < 0 {
		return api.BackupStore{}, cmp.Or(err, error(&api.Error{Kind: api.NotFound, Message: fmt.Sprintf("the cluster has no backup store %q", c.arg(0)),
			Advice: "`petal backup store list` lists the stores; " + hint}))
	}
	return stores[at], nil
}

// openStore opens the store that the first argument names. If that is a store of the cluster, it also returns its origin.
func openStore(c *call) (_ *backup.Store, origin string, _ error) {
	if isStoreName(c.arg(0)) {
		x, err := namedStore(c)
		return backup.OpenThrough(c.node(), x), x.Origin, err
	}
	cfg, err := storeConfig(c, c.arg(0))
	if err != nil {
		return nil, "", err
	}
	store, err := backup.Open(cfg)
	return store, "", err
}

// withCatalog opens the store that the first argument names, lists it, and calls use. If the second argument names a disk, the
// catalog may lack the others. The keys may be nil.
func withCatalog(c *call, keys backup.Keys, use func(context.Context, *backup.Store, *backup.Catalog) error) error {
	before, err := c.before()
	if err != nil {
		return err
	}
	store, own, err := openStore(c)
	if err != nil {
		return err
	}
	defer store.Close()
	store.WaitWhenAway(c.storeIsAway)
	ctx, cancel := c.untilSignalOrHangup()
	defer cancel()
	disk, _, _ := strings.Cut(c.arg(1), "@")
	live, err := liveNames(ctx, c)
	if err != nil {
		return err
	}
	catalog, err := store.ListDisk(ctx, backup.Filter{Origin: backup.OriginFilter(c.String("origin"), own), Before: before}, disk, live.Names[disk])
	if err == nil {
		live.Apply(ctx, store, catalog, disk, before, keys, func(text string) { c.say("petal: %s", text) })
		for _, key := range slices.Sorted(maps.Keys(catalog.Ignored)) {
			c.warn(fmt.Sprintf("ignoring %s: %s", key, catalog.Ignored[key]))
		}
		if err := catalog.CheckDescribed(disk); err != nil {
			c.warn(err.Error() + "; " + phrase.HintOf(err))
		} else if own != "" && !c.IsSet("origin") && len(catalog.Of(disk)) == 0 {
			c.say("petal: this cluster has made no such backups; %s", backup.OtherOrigins(c.arg(0)))
		}
		err = use(ctx, store, catalog)
	}
	if err != nil && ctx.Err() != nil {
		return c.interrupted()
	}
	if _, damaged := errors.AsType[*backup.Damage](err); damaged {
		return fmt.Errorf("%w: %w", errDamage, err)
	}
	return err
}

// findBackup returns the backup DISK[@BACKUP]. It warns if a name is ambiguous.
func findBackup(c *call, catalog *backup.Catalog, arg string) (backup.Backup, error) {
	if disk, name, named := strings.Cut(arg, "@"); disk == "" || named && name == "" {
		return backup.Backup{}, config.Usage(fmt.Sprintf("%q does not name a backup", arg), "write DISK, DISK@ID, DISK@SNAPSHOT or DISK@TIME")
	}
	return catalog.Choose(arg, momentOf(arg), c.warn)
}

var backupKeygenCommand = spec{
	name: "keygen", usage: "create the key pair that encrypts backups", args: "FILE",
	description: `Writes the private key (the identity) to the new file FILE, and prints the public key (the
recipient). The cluster needs only the public key. Keep copies of FILE outside the
cluster, because the backups cannot be restored without it. The keys have the format of
the program age.`,
	flags: []cli.Flag{jsonFlag},
	run: func(c *call) error {
		if c.arg(0) == "-" {
			return c.misuse("the private key cannot be written to standard output", "name a new file")
		}
		identity, recipient, err := backup.NewKey()
		if err == nil {
			err = c.writeTo(c.ctx(), c.arg(0), func(out *destination) error {
				_, err := fmt.Fprintf(out, "# The private key for backups of petal.\n# public key: %s\n%s\n", recipient, identity)
				return err
			})
		}
		if err == nil {
			c.say("petal: keep copies of %s outside the cluster; backups cannot be restored without it", c.arg(0))
		}
		return c.line(map[string]string{"recipient": recipient}, err, "%s", recipient)
	},
}

var backupListCommand = spec{
	name: "list", usage: "list the backups in a store", args: "STORE [DISK]",
	description: storeHelp + `

TAKEN is the time of the snapshot. STORED is when the store received the backup, by its
own clock. SIZE is the space that this backup adds to its chain. ORIGIN identifies the
cluster that has signed the backup. A backup is "broken" if an earlier one of its chain
is missing. DATA LOST marks the backup of a disk that had lost data. DISK selects all
backups of the disks that have had this name, also those under their other names.`,
	flags: nodeFlags(catalogFlags()...),
	run: func(c *call) error {
		return withCatalog(c, nil, func(_ context.Context, _ *backup.Store, catalog *backup.Catalog) error {
			if err := catalog.CheckName(c.arg(1)); err != nil {
				c.warn(err.Error())
			}
			list := append([]backup.Backup{}, catalog.Of(c.arg(1))...)
			names := map[string]string{} // the latest name of each disk, by ID
			for _, b := range list {
				names[b.DiskID] = b.Disk
			}
			slices.SortStableFunc(list, func(a, b backup.Backup) int { return cmp.Compare(names[a.DiskID], names[b.DiskID]) })
			return show(c, list, nil, showBackups)
		})
	},
}

func showBackups(w io.Writer, list []backup.Backup) {
	rows := make([][]string, len(list))
	for i, b := range list {
		kind, locked := "incremental", "-"
		if b.Broken {
			kind = "broken"
		} else if b.Parent == "" {
			kind = "full"
		}
		if b.Archived {
			kind += ", archived"
		}
		if b.HasLoss() {
			kind += ", DATA LOST"
		}
		if !b.LockedUntil.IsZero() {
			locked = b.LockedUntil.Local().Format(time.DateTime)
		}
		rows[i] = []string{b.String(), b.Snapshot, b.Created.Local().Format(time.DateTime), kind, size(b.Bytes),
			b.Stored.Local().Format(time.DateTime), locked, b.Origin[:16]}
	}
	columns(w, []string{"backup", "snapshot", "taken", "kind", ">size", "stored", "locked until", "origin"}, rows)
}

// progressBar shows how much of some backups has been read.
type progressBar struct {
	line         progressLine
	action       string
	done, total  uint64 // bytes
	began, shown time.Time
	skipped      uint64 // the part of done that an earlier run has transferred
}

func newProgressBar(c *call, action string, list []backup.Backup) *progressBar {
	p := &progressBar{line: progressLine{c: c, at: time.Now()}, action: action, began: time.Now()}
	for _, b := range list {
		p.total += b.Bytes
	}
	return p
}

// skip is add for data that an earlier run has transferred.
func (p *progressBar) skip(bytes uint64) {
	p.skipped += bytes
	p.add(bytes)
}

func (p *progressBar) add(bytes uint64) {
	if p.done += bytes; time.Since(p.shown) >= pollInterval {
		p.shown = time.Now()
		p.line.say(p.text(time.Since(p.began)))
	}
}

func (p *progressBar) text(elapsed time.Duration) string {
	const width = 20
	share := min(1, float64(p.done)/float64(max(p.total, 1)))
	rate := max(1, float64(p.done-p.skipped)/max(elapsed.Seconds(), 0.001))
	left := time.Duration(min(float64(p.total)*(1-share)/rate, 1e9)) * time.Second
	return fmt.Sprintf("%s [%-*s] %d%% of %s, %s/s, %v left", p.action, width, strings.Repeat("=", int(share*width)), int(share*100),
		size(p.total), size(uint64(rate)), left)
}
