package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"
)

// Disk describes how to reach a disk, which must be the only disk of its target.
type Disk struct {
	Target  string   `json:"target"`
	WWID    string   `json:"wwid"`    // 32 hexadecimal digits, as petal reports it
	Portals []string `json:"portals"` // ADDRESS:PORT
}

var (
	validTarget = regexp.MustCompile(`^(iqn|eui|naa)\.[a-z0-9.:_-]{1,219}$`)
	validWWID   = regexp.MustCompile(`^[0-9a-f]{32}$`)
	validPortal = regexp.MustCompile(`^[0-9A-Za-z\[][0-9A-Za-z.:\]-]{2,270}$`)
)

// Check rejects values that are not safe to pass to iscsiadm or multipath.
func (d Disk) Check() error {
	switch {
	case !validTarget.MatchString(d.Target):
		return fmt.Errorf("%q is not the name of a target", d.Target)
	case !validWWID.MatchString(d.WWID):
		return fmt.Errorf("%q is not a WWID", d.WWID)
	case len(d.Portals) == 0:
		return errors.New("it has no portals")
	}
	for _, p := range d.Portals {
		if _, _, err := net.SplitHostPort(p); err != nil || !validPortal.MatchString(p) {
			return fmt.Errorf("portal %q is not of the form ADDRESS:PORT", p)
		}
	}
	return nil
}

// multipathID returns the WWID in multipath's form, with the leading 3 that means NAA.
func (d Disk) multipathID() string { return "3" + d.WWID }

// Account is a CHAP account. The zero value logs in without authentication.
type Account struct{ User, Secret string }

// Exit codes of iscsiadm.
const (
	recordsFailed = 6
	sessionExists = 15
	nothingFound  = 21
)

// iscsiadm runs iscsiadm on the records of a disk's target. It retries, because iscsiadm scans the records of
// all targets and fails if one of them is deleted concurrently.
func (h Host) iscsiadm(d Disk, args ...string) (err error) {
	for range 10 {
		if err = h.run("iscsiadm", append([]string{"-m", "node", "-T", d.Target}, args...)...); err == nil || except(err, recordsFailed) != nil {
			break
		}
	}
	return err
}

// Attach logs in to the disk's portals and returns its multipath device. One working portal is enough. The
// failures of the other portals are returned in the result named missed.
func (h Host) Attach(ctx context.Context, d Disk, account Account) (dev Device, missed, err error) {
	if len(d.sessions()) < len(d.Portals) {
		if err := h.prepare(d, account); err != nil {
			return dev, nil, err
		}
		answering, silent, refused := d.probe()
		if missed = errors.Join(refused, h.Login(d, append(answering, silent...))); len(d.sessions()) == 0 {
			return dev, nil, fmt.Errorf("cannot log in to %s at any portal; check that iscsid runs, and see `petal events` for refused logins: %w",
				d.Target, missed)
		}
	}
	began := time.Now()
	err = await(ctx, func() error {
		if len(d.paths()) == 0 {
			return fmt.Errorf("target %s shows no disk with the WWID %s", d.Target, d.WWID)
		}
		want := len(d.sessions())
		if time.Since(began) > pathTimeout {
			want = 1
		}
		var found bool
		if dev, found = d.Device(); !found || !dev.ready(want) {
			return fmt.Errorf("disk %s has paths but no multipath device: is multipathd running? "+
				"On Red Hat systems it needs /etc/multipath.conf to exist. See `multipath -v3`", d.multipathID())
		}
		return nil
	})
	return dev, missed, err
}

const (
	pathTimeout   = 30 * time.Second // how long to wait for all paths of a multipath map before accepting just one
	portalTimeout = 5 * time.Second  // how long to wait for a portal to accept a connection
)

// probe tries to connect to each portal. It returns the portals that accept the connection, those that time
// out, and the errors of the others. This saves time, because iscsiadm takes 15 s to give up even on a portal
// that refuses the connection.
func (d Disk) probe() (answering, silent []string, refused error) {
	errs := make([]error, len(d.Portals))
	var wg sync.WaitGroup
	for i, portal := range d.Portals {
		wg.Go(func() {
			var conn net.Conn
			if conn, errs[i] = net.DialTimeout("tcp", portal, portalTimeout); errs[i] == nil {
				conn.Close()
			}
		})
	}
	wg.Wait()
	for i, err := range errs {
		if e, ok := errors.AsType[net.Error](err); ok && e.Timeout() {
			silent = append(silent, d.Portals[i])
		} else if refused = errors.Join(refused, err); err == nil {
			answering = append(answering, d.Portals[i])
		}
	}
	return answering, silent, refused
}

// Login logs in to each of the portals that has no session yet, with the account that was passed to Attach.
func (h Host) Login(d Disk, portals []string) (err error) {
	if len(portals) == len(d.Portals) {
		return except(h.iscsiadm(d, "--login"), sessionExists)
	}
	for _, portal := range portals {
		err = errors.Join(err, except(h.iscsiadm(d, "-p", portal, "--login"), sessionExists))
	}
	return err
}

// Sessions counts the machine's sessions by target.
func Sessions() map[string]int {
	count := map[string]int{}
	for _, dir := range glob(sessionDirs) {
		count[attribute(dir, "targetname")]++
	}
	return count
}

// Answering returns the portals that currently accept a connection. It may take several seconds.
func (d Disk) Answering() []string {
	answering, _, _ := d.probe()
	return answering
}

// prepare registers the disk with multipath and with open-iscsi. After this registration, multipath creates a map
// for the disk regardless of the setting find_multipaths. prepare also tells open-iscsi not to restore the
// sessions at boot, and not to retry a login to an unresponsive portal.
func (h Host) prepare(d Disk, account Account) error {
	if err := h.run("multipath", "-a", d.multipathID()); err != nil {
		return err
	}
	for _, portal := range d.Portals {
		if err := h.iscsiadm(d, "-p", portal, "-o", "new"); except(err, sessionExists) != nil {
			return err
		}
	}
	settings := [][2]string{{"node.startup", "manual"}, {"node.conn[0].startup", "manual"}, {"node.session.initial_login_retry_max", "1"},
		{"node.session.nr_sessions", "1"}, {"node.session.scan", "auto"}, {"node.session.auth.authmethod", "None"}}
	if account.User != "" {
		settings[len(settings)-1][1] = "CHAP"
		settings = append(settings, [2]string{"node.session.auth.username", account.User}, [2]string{"node.session.auth.password", account.Secret})
	}
	args := []string{"-o", "update"}
	for _, s := range settings {
		args = append(args, "-n", s[0], "-v", s[1])
	}
	return h.iscsiadm(d, args...)
}

// Detach flushes a disk and removes its multipath map, its sessions and its open-iscsi records. If the disk
// is in use, Detach fails and leaves the paths alone.
func (h Host) Detach(ctx context.Context, d Disk) error {
	if err := h.removeMap(ctx, d); err != nil {
		return err
	}
	if err := await(ctx, func() error {
		if len(d.sessions()) == 0 {
			return nil
		}
		err := h.iscsiadm(d, "--logout")
		if len(d.sessions()) > 0 {
			return cmp.Or(err, fmt.Errorf("cannot log out of %s", d.Target))
		}
		return nil
	}); err != nil {
		return err
	}
	if err := except(h.iscsiadm(d, "-o", "delete"), nothingFound); err != nil {
		return err
	}
	if err := h.removeMap(ctx, d); err != nil { // multipathd recreates the map for a path that appeared late
		return err
	}
	return except(h.run("multipath", "-w", d.multipathID()), 1) // 1: the WWID was not registered
}

// removeMap removes the disk's multipath map. It retries, because udev briefly opens a device after each
// change, and an open map cannot be removed.
func (h Host) removeMap(ctx context.Context, d Disk) error {
	return await(ctx, func() error {
		dev, found := d.Device()
		if !found {
			return nil
		}
		if err := dev.changeViews("--detach"); err != nil {
			return err
		}
		dev.flush()
		err := h.run("multipath", "-f", dev.mapName())
		if _, found := d.Device(); found {
			return fmt.Errorf("device %s is still in use: %w", dev.Path(), cmp.Or(err, errors.New("its multipath map was not removed")))
		}
		return nil
	})
}

// Grow resizes the paths and the multipath map of a disk to the disk's current size. The parameter least is the
// size in bytes that the disk is expected to have; Grow fails if a path or the map remains smaller than that.
func (h Host) Grow(ctx context.Context, d Disk, dev Device, least int64) error {
	return await(ctx, func() error {
		size := int64(0)
		paths := d.paths()
		for _, path := range paths {
			if err := os.WriteFile(filepath.Join(path, "device/rescan"), []byte("1"), 0); err != nil {
				return err
			}
			size = max(size, sizeOf(path))
		}
		if at := slices.IndexFunc(paths, func(path string) bool { return sizeOf(path) < max(size, least) }); at >= 0 {
			return fmt.Errorf("path %s still has %d bytes instead of %d: is its node down?", filepath.Base(paths[at]), sizeOf(paths[at]), max(size, least))
		}
		var err error
		if dev.Size() < size {
			err = h.run("multipathd", "resize", "map", dev.mapName())
		}
		if dev.Size() < max(size, least) {
			return cmp.Or(err, fmt.Errorf("device %s still has %d bytes", dev.Path(), dev.Size()))
		}
		return dev.changeViews("--set-capacity")
	})
}

const sessionDirs = "/sys/class/iscsi_session/session*"

// sessions returns the directories in /sys of the sessions with the disk's target.
func (d Disk) sessions() []string {
	return slices.DeleteFunc(glob(sessionDirs), func(dir string) bool { return attribute(dir, "targetname") != d.Target })
}

// paths returns the directories in /sys of the SCSI devices that lead to this disk.
func (d Disk) paths() (dirs []string) {
	for _, session := range d.sessions() {
		for _, dir := range glob(session + "/device/target*/*:*/block/*") {
			if attribute(dir, "device/wwid") == "naa."+d.WWID {
				dirs = append(dirs, dir)
			}
		}
	}
	return dirs
}

// sizeOf returns the size in bytes of the block device whose directory in /sys is dir.
func sizeOf(dir string) int64 {
	sectors, _ := strconv.ParseInt(attribute(dir, "size"), 10, 64)
	return sectors * 512
}
