package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/urfave/cli/v2"

	"petal/appliance/backup"
	"petal/appliance/backup/served"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

var backupServeCommand = spec{
	name: "serve", usage: "present a backup as an iSCSI disk, to copy files from it", args: "STORE DISK[@BACKUP]", must: "--identity FILE", secret: true,
	description: `Runs an iSCSI target on this machine until it is interrupted, and prints the commands with
which a host logs in. The target requires a new CHAP secret, and the disk has a new WWID.
Only the data that hosts read is downloaded. BACKUP is as for "petal backup restore".

The disk is read-only, unless --scratch is given. A file system that was mounted when the
backup was made needs that to replay its journal. The writes never reach the backup, and
are discarded when the command ends.

Hosts get an I/O error for damaged or lost data, and the exit status is then 6.

` + storeHelp,
	flags: nodeFlags(catalogFlags(identityFlag,
		&cli.StringFlag{Name: "portal", Usage: "listen at `ADDRESS[:PORT]`; the port is 3260 if omitted", DefaultText: "a free port of 127.0.0.1"},
		&cli.StringFlag{Name: "scratch", Usage: "accept writes, and keep them in a temporary file in `DIR`"},
	)...),
	run: runBackupServe,
}

func runBackupServe(c *call) error {
	if !c.IsSet(identityFlag.Name) {
		return c.misuse("--identity is missing", "name the file with the private key, which `petal backup store keygen` has written")
	}
	if c.IsSet("scratch") && c.String("scratch") == "" {
		return c.misuse("--scratch is empty", "name a directory, such as /var/tmp")
	}
	listen, err := serveAddress(c)
	if err != nil {
		return err
	}
	keys, err := identityOf(c)
	if err != nil {
		return err
	}
	failures := &hostFailures{c: c, said: map[string]bool{}}
	err = withCatalog(c, keys, func(ctx context.Context, store *backup.Store, catalog *backup.Catalog) error {
		b, err := findBackup(c, catalog, c.arg(1))
		if err != nil {
			return err
		}
		chain, err := openChain(ctx, c, store, catalog, b, keys)
		if err != nil {
			return err
		}
		h, err := chain.Header(ctx)
		if err != nil {
			return err
		}
		s, err := served.Start(served.Config{Source: chain, Size: b.Size, BlockSize: h.BlockSize, Listen: listen.String(), Scratch: c.String("scratch"),
			Failed: failures.add})
		if errors.As(err, new(*net.OpError)) {
			return config.WithHint(err, "give --portal an address of this machine, and a port that is free")
		} else if err != nil {
			return err
		}
		defer s.Close()
		introduceServed(c, catalog, b, listen.Addr())
		if err := show(c, s.Access, nil, func(w io.Writer, a served.Access) { showServed(w, a, c.IsSet("scratch")) }); err != nil {
			return err
		}
		<-ctx.Done()
		if n := s.Sessions(); n > 0 {
			c.say("petal: warning: %s still logged in, and will get I/O errors; unmount the disk there and log out",
				phrase.Count(n, "host")+phrase.Pick(n, " is", " are"))
		}
		return nil
	})
	return cmp.Or(err, failures.result())
}

// serveAddress returns the address that --portal gives.
func serveAddress(c *call) (netip.AddrPort, error) {
	if !c.IsSet("portal") {
		return netip.MustParseAddrPort("127.0.0.1:0"), nil
	}
	text := c.String("portal")
	if address, err := netip.ParseAddr(strings.Trim(text, "[]")); err == nil {
		return netip.AddrPortFrom(address, 3260), nil
	}
	address, err := netip.ParseAddrPort(text)
	if err != nil {
		return address, c.misuse(fmt.Sprintf("--portal %q is not an IP address", text), "write an address of this machine, such as 192.0.2.7 or 192.0.2.7:3261")
	}
	return address, nil
}

func introduceServed(c *call, catalog *backup.Catalog, b backup.Backup, address netip.Addr) {
	c.say("petal: serving %s, until this command is interrupted", b.Describe())
	if b.HasLoss() {
		c.say("petal: warning: %s", b.Loss)
	}
	if slices.ContainsFunc(catalog.Of(b.DiskID), func(x backup.Backup) bool { return x.Origin == b.Origin && x.Chain > b.Chain }) {
		c.say("petal: warning: this backup is not in the newest chain, so it is deleted when it expires, even while it is served")
	}
	if !address.IsLoopback() {
		c.say("petal: warning: iSCSI sends the data over the network without encryption")
	}
}

// showServed prints the commands for a host. Every line that is not indented is text.
func showServed(w io.Writer, a served.Access, writable bool) {
	if at := netip.MustParseAddrPort(a.Portal); at.Addr().IsUnspecified() {
		name, _ := os.Hostname()
		a.Portal = fmt.Sprintf("%s:%d", name, at.Port())
	}
	node, device := fmt.Sprintf("iscsiadm -m node -T %s -p %s", a.Target, a.Portal), "/dev/disk/by-id/wwn-0x"+a.WWID
	ext4, xfs := "-o ro,noload ", "-o ro,norecovery,nouuid "
	if writable {
		ext4, xfs = "", "-o nouuid "
	}
	fmt.Fprintf(w, `Log in from a Linux host, as root:
    %[1]s -o new
    %[1]s -o update -n node.startup -v manual \
        -n node.session.auth.authmethod -v CHAP -n node.session.auth.username -v %[2]s -n node.session.auth.password -v %[3]s
    %[1]s --login
Mount ext4 or XFS; for a partition, add -part1 or its number to the name of the device:
    mount -t ext4 %[5]s%[4]s /mnt
    mount -t xfs %[6]s%[4]s /mnt
Before you end this command:
    umount /mnt
    %[1]s --logout
    %[1]s -o delete
Other hosts need the same portal (-p), target (-T), user name and password.
`, node, a.User, a.Secret, device, ext4, xfs)
	if !writable {
		fmt.Fprintln(w, "The journal is not replayed, so the last changes may be missing. To replay it, add --scratch DIR.")
	}
}

// hostFailures prints why commands of hosts have failed, once for each cause. It is safe for concurrent use.
type hostFailures struct {
	c *call

	mu      sync.Mutex
	said    map[string]bool
	damaged bool
}

func (f *hostFailures) add(err error) {
	const most = 100
	cause, text := err.Error(), err.Error()
	if hint := phrase.HintOf(writeHint(err)); hint != "" {
		text += "; " + hint
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if lost, ok := errors.AsType[*backup.Unreadable](err); ok {
		if cause, f.damaged = "lost before the backup", true; lost.Damage != nil {
			cause = lost.Damage.Key
		}
	}
	if !f.said[cause] && len(f.said) < most {
		f.said[cause] = true
		f.c.say("petal: warning: a command of a host has failed: %s", text)
	}
}

// result returns an error if hosts have tried to read data that the backup lacks.
func (f *hostFailures) result() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.damaged {
		return nil
	}
	return config.WithHint(fmt.Errorf("%w: hosts have tried to read data that the backup lacks", errDamage), "look for that data in another backup")
}
