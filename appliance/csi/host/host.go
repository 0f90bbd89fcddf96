// Package host attaches petal's disks to the Linux machine that it runs on, by that machine's
// open-iscsi and multipathd, and puts file systems on them. It knows nothing of Kubernetes.
//
// A disk always gets a multipath map, even with one path, and is only ever found by its WWID. What is
// there is read from /sys, so every function can be called again after it has failed. Calls about
// different disks may run concurrently.
package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Host is the machine.
type Host struct {
	// Root is the machine's root directory, as seen from a container; empty outside of one. iscsiadm and
	// multipath are run in there, because they have to match their daemons.
	Root string
}

// InitiatorName returns the machine's iSCSI name, in lower case.
func (h Host) InitiatorName() (string, error) {
	const file = "/etc/iscsi/initiatorname.iscsi"
	text, err := os.ReadFile(h.Root + file)
	if err != nil {
		return "", fmt.Errorf("%w; install open-iscsi on this machine", err)
	}
	for line := range strings.Lines(string(text)) {
		if name, ok := strings.CutPrefix(strings.TrimSpace(line), "InitiatorName="); ok && name != "" {
			return strings.ToLower(name), nil
		}
	}
	return "", fmt.Errorf("%s has no InitiatorName: start iscsid once, or write one of iscsi-iname there", file)
}

// commandLimit keeps a program that hangs from holding up its volume for good. Programs are not ended
// when their caller gives up, since half a login or logout is worse than a late one.
const commandLimit = 3 * time.Minute

// run runs a program of the machine.
func (h Host) run(name string, args ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), commandLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	if h.Root != "" { // env looks for the program after the change of the root
		cmd = exec.CommandContext(ctx, "/usr/bin/env", append([]string{name}, args...)...)
		cmd.SysProcAttr, cmd.Dir = &syscall.SysProcAttr{Chroot: h.Root}, "/"
	}
	return run(name, cmd)
}

// run runs a command. Its error has what was printed, and not the arguments, which may be secret.
func run(name string, cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, strings.Join(strings.Fields(string(out)), " "))
	}
	return nil
}

// except returns nil for the error of a program that has ended with one of these codes.
func except(err error, codes ...int) error {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && slices.Contains(codes, exit.ExitCode()) {
		return nil
	}
	return err
}

// patience is how long the kernel, udev and multipathd get for one step.
const patience = time.Minute

// await calls try until it succeeds, and returns its last error if it does not in time.
func await(ctx context.Context, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for pause := 20 * time.Millisecond; ; pause = min(pause*3/2, time.Second) {
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return err
		}
	}
}

// attribute returns the text of a file in /sys, or "" if its device has gone.
func attribute(path ...string) string {
	text, _ := os.ReadFile(filepath.Join(path...))
	return strings.TrimSpace(string(text))
}

// glob is for patterns that are well-formed.
func glob(pattern string) []string {
	found, _ := filepath.Glob(pattern)
	return found
}
