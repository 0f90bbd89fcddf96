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
	"strings"
	"time"
	"unicode"
)

// Disk describes how to reach a disk.
type Disk struct {
	Target  string   `json:"target"`
	WWID    string   `json:"wwid"`    // 32 hexadecimal digits, as petal reports it
	Portals []string `json:"portals"` // ADDRESS:PORT
	// LUN may be nil if the disk is the only one of its target. If it is set, the other LUNs get no devices.
	LUN *uint16 `json:"lun,omitempty"`
	// Initiator is the name with which the machine logs in to the target, if that is not its own.
	Initiator string `json:"initiator,omitempty"`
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
	case strings.ContainsFunc(d.Initiator, unicode.IsControl):
		return fmt.Errorf("%q is not the name of an initiator", d.Initiator)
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

// pathTimeout is how long to wait for all paths of a multipath map before accepting just one.
const pathTimeout = 30 * time.Second

// Attach logs in to the given portals of a disk, and returns its multipath device. One session is enough, also
// one that exists already. The failures of the other portals are returned in the result named missed.
func (h Host) Attach(ctx context.Context, d Disk, portals []string, account Account) (dev Device, missed, err error) {
	if _, found := d.Device(); !found { // a registered disk gets a map regardless of the setting find_multipaths
		if err := h.run("multipath", "-a", d.multipathID()); err != nil && except(err, 1) == nil {
			return dev, nil, fmt.Errorf("multipath does not accept disk %s: %w; %s", d.multipathID(), err, blacklistAdvice)
		} else if err != nil {
			return dev, nil, fmt.Errorf("%w; is multipath-tools or device-mapper-multipath installed?", err)
		}
		if len(d.paths()) > 0 { // multipathd acts by itself only when a path appears
			h.run("multipathd", "add", "map", d.multipathID()) // if this fails, the wait below reports it
		}
	}
	if missed = h.Login(d, portals, account); len(d.sessions()) == 0 {
		return dev, nil, fmt.Errorf("cannot log in to %s at any portal; check that iscsid runs, and see `petal status events` for refused logins: %w",
			d.Target, cmp.Or(missed, errors.New("no portal accepts connections")))
	}
	if err := d.scan(); err != nil {
		return dev, missed, err
	}
	began, want := time.Now(), max(1, len(slices.DeleteFunc(d.sessions(), session.failed)))
	err = await(ctx, func() error {
		if time.Since(began) > pathTimeout {
			want = 1
		}
		var found bool
		if dev, found = d.Device(); !found || !dev.ready(want) {
			return fmt.Errorf("disk %s has paths but no multipath device: check that multipathd runs; %s", d.multipathID(), blacklistAdvice)
		}
		return nil
	})
	if len(d.paths()) == 0 {
		err = d.errNotShown()
	}
	if early := d.CheckResendTime(); err == nil && early != nil && h.Warn != nil {
		h.Warn(early.Error())
	}
	return dev, missed, err
}

const blacklistAdvice = "`multipath -v3` shows whether a blacklist excludes the disk; on Red Hat systems, run `mpathconf --enable` first"

func (d Disk) errNotShown() error {
	return fmt.Errorf("target %s shows this host no disk with the WWID %s", d.Target, d.WWID)
}

// scan makes the kernel look for the disk's LUN in each session that lacks it. If that finds another disk, scan
// removes the new device again.
func (d Disk) scan() error {
	if d.LUN == nil {
		return nil // iscsid scans the whole target
	}
	shown := len(d.paths()) > 0
	for _, s := range d.sessions() {
		pattern := fmt.Sprintf("%s/device/target*/*:%d", s, *d.LUN)
		if s.failed() || len(glob(pattern)) > 0 {
			continue
		}
		if err := s.scan(*d.LUN); err != nil {
			return err
		}
		for _, device := range glob(pattern) {
			if attribute(device, "wwid") == "naa."+d.WWID {
				shown = true
			} else if err := deleteDevice(device); err != nil {
				return err
			}
		}
	}
	if !shown && len(d.paths()) == 0 {
		return d.errNotShown()
	}
	return nil
}

// deleteDevice removes the SCSI device whose directory in /sys is dir.
func deleteDevice(dir string) error {
	if err := os.WriteFile(dir+"/delete", []byte("1"), 0); err != nil && attribute(dir, "state") != "" {
		return err
	}
	return nil
}

// Detach is like Release, but also deletes the node records of the disk's target, unless sessions remain.
func (h Host) Detach(ctx context.Context, d Disk) error {
	if err := h.Release(ctx, d); err != nil || len(d.sessions()) > 0 {
		return err
	}
	return h.deleteRecords(d)
}

// Release is like Disconnect, but also removes the disk from multipath's list of WWIDs.
func (h Host) Release(ctx context.Context, d Disk) error {
	if err := h.Disconnect(ctx, d); err != nil {
		return err
	}
	return except(h.run("multipath", "-w", d.multipathID()), 1) // 1: the WWID was not registered
}

// Disconnect flushes a disk, and removes its multipath map and its paths. It logs out unless the host has another
// disk of the same target. If the disk is in use, Disconnect fails and leaves the paths alone.
func (h Host) Disconnect(ctx context.Context, d Disk) error {
	if err := h.removeMap(ctx, d); err != nil {
		return err
	}
	for _, path := range d.paths() {
		if err := deleteDevice(path + "/device"); err != nil {
			return err
		}
	}
	if d.LUN == nil || !slices.ContainsFunc(d.sessions(), session.hasDisks) {
		if err := h.logout(ctx, d); err != nil {
			return err
		}
	}
	return h.removeMap(ctx, d) // multipathd recreates the map for a path that appeared late
}

// ErrBusy means that a device cannot be removed, because something on this host keeps it open.
var ErrBusy = errors.New("still in use")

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
		h.flush(dev)
		err := h.run("multipath", "-f", dev.mapName())
		if _, found := d.Device(); found {
			return fmt.Errorf("device %s is %w: %w", dev.Path(), ErrBusy, cmp.Or(err, errors.New("its multipath map was not removed")))
		}
		return nil
	})
}

// Grow resizes the paths and the multipath map of a disk to the disk's current size. The parameter least is the
// size in bytes that the disk is expected to have; Grow fails if a path or the map remains smaller than that.
//
// The path to a node that is down cannot grow. If the disk has a LUN, Grow removes that path, because the next
// call of Attach finds it again.
func (h Host) Grow(ctx context.Context, d Disk, dev Device, least int64) error {
	return await(ctx, func() error {
		if d.LUN != nil && dev.Size() < least && d.Paths() > 0 {
			for _, path := range d.pathsIn(slices.DeleteFunc(d.sessions(), session.works)) {
				if err := deleteDevice(path + "/device"); err != nil {
					return err
				}
			}
		}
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

// Present reports whether the host has a multipath device or a path for the disk.
func (d Disk) Present() bool {
	_, found := d.Device()
	return found || len(d.paths()) > 0
}

// Paths returns the number of the disk's paths whose sessions are logged in.
func (d Disk) Paths() int { return len(d.pathsIn(slices.DeleteFunc(d.sessions(), session.failed))) }

// paths returns the directories in /sys of the block devices that lead to this disk.
func (d Disk) paths() []string { return d.pathsIn(d.sessions()) }

func (d Disk) pathsIn(sessions []session) (dirs []string) {
	for _, s := range sessions {
		for _, dir := range s.disks() {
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
