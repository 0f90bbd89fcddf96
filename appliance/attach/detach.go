package attach

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"petal/appliance/api"
	"petal/appliance/attach/host"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

// Keep says what remains of a disk after Detach.
type Keep int

const (
	KeepNothing Keep = iota
	KeepNote         // the note, the access and the CHAP secret, so that Attach works without the API; the disk is no longer persistent
	KeepAll          // also the records of open-iscsi and the persistence, for the next boot
)

// Detach removes a disk's device from this host. It refuses a device that is in use. It needs the API only to revoke
// access that Attach has granted. The result found is false if the host does not know the disk.
func (m *Machine) Detach(ctx context.Context, name string, keep Keep) (_ Status, found bool, err error) {
	op, err := m.begin(ctx, name)
	if err != nil {
		return Status{}, false, err
	}
	defer op.locks.release()
	if !op.known {
		return Status{}, false, op.notes.remove(name) // an interrupted Attach may have left a draft
	}
	if err := op.checkUnused(ctx); err != nil {
		return Status{}, true, err
	}
	if keep != KeepAll { // first, so that Restore does not bring back a disk that is half detached
		op.note.Persistent = false
		if err := op.save(); err != nil {
			return Status{}, true, err
		}
	}
	switch {
	case keep == KeepAll:
		err = op.disconnect(ctx, op.host.Disconnect)
	case keep == KeepNothing:
		err = op.forget(ctx, op.spareSecret)
	case op.host.HasSecret(op.note.Disk):
		err = op.disconnect(ctx, op.host.Release)
	default:
		err = op.disconnect(ctx, op.host.Detach)
	}
	return op.note.status(name), true, err
}

// DeviceBusy is the code of a failure to detach a disk that something on this host uses.
const DeviceBusy api.Code = "device_busy"

// CodeOf returns the code of an error of a Machine or of a node, or "" if it has none.
func CodeOf(err error) api.Code {
	if errors.Is(err, host.ErrBusy) {
		return DeviceBusy
	}
	if e, ok := errors.AsType[*api.Error](err); ok {
		return e.Code
	}
	return ""
}

// checkUnused looks several times, because programs that udev starts open the device for a moment.
func (op *operation) checkUnused(ctx context.Context) error {
	for tries := 5; ; tries-- {
		users := op.note.Users()
		if len(users) == 0 {
			return nil
		}
		if tries == 1 || pause(ctx, 250*time.Millisecond) != nil {
			return &api.Error{Kind: api.InUse, Code: DeviceBusy, Message: api.OneLine("it is in use by " + phrase.Some(users)),
				Advice: "unmount or stop whatever uses " + host.LinkTo(op.name) + ", and try again"}
		}
	}
}

// removal is Host.Detach, Host.Release, Host.Disconnect or spareSecret.
type removal func(context.Context, host.Disk) error

// spareSecret is Host.Detach, but it keeps node records whose CHAP secret another disk needs for its next login.
func (op *operation) spareSecret(ctx context.Context, d host.Disk) error {
	if op.host.HasSecret(d) && op.sharesTarget(d.Target) {
		return op.host.Release(ctx, d)
	}
	return op.host.Detach(ctx, d)
}

// sharesTarget reports whether the host has attached or remembers another disk of a target.
func (op *operation) sharesTarget(target string) bool {
	names, _ := op.notes.names()
	return slices.ContainsFunc(names, func(other string) bool {
		n, _, _ := op.notes.read(other)
		return other != op.name && n.Target == target
	})
}

// disconnect removes the disk's device, and then its link.
func (op *operation) disconnect(ctx context.Context, remove removal) error {
	if !op.note.reachable() {
		return nil
	}
	if err := op.locks.take(ctx, "target", op.note.Target); err != nil {
		return err
	}
	if err := remove(ctx, op.note.Disk); err != nil {
		return err
	}
	return op.note.Unlink(op.name)
}

// forget removes the disk's device, the access that Attach has granted, and finally the note.
func (op *operation) forget(ctx context.Context, remove removal) (err error) {
	if err := op.disconnect(ctx, remove); err != nil {
		return err
	}
	if op.note.Granted != "" {
		if op.self, err = op.host.InitiatorName(); err == nil {
			err = op.revoke(ctx, op.note)
		}
		if api.IsKind(err, api.Forbidden) { // another token has granted the access
			op.warn("this host keeps its access to the disk, because the token may not remove it")
		} else if err != nil {
			return config.WithHint(fmt.Errorf("it is detached, but this host still has access to it: %w", err),
				"repeat the command when the cluster answers; "+nodeAdvice)
		}
	}
	return op.notes.remove(op.name)
}
