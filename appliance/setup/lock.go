package setup

import (
	"errors"
	"os"
	"syscall"

	"petal/appliance/api"
)

const lockFile = "/run/petal-setup.lock"

// lockMachine keeps other commands from changing the machine until unlock is called or the process ends. Two commands that run
// concurrently would each create a node key, or choose the same mount point. A dry run takes no lock, nor does a machine
// without systemd, where /run may be read-only.
func (m *Machine) lockMachine() (unlock func(), err error) {
	if m.DryRun || !m.exists("/run/systemd/system") {
		return func() {}, nil
	}
	f, err := os.OpenFile(m.root+lockFile, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err == nil {
		return func() { f.Close() }, nil
	}
	f.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		err = &api.Error{Kind: api.InUse, Message: "another petal command is setting up this machine or one of its drives",
			Advice: "run this command again when the other one has finished"}
	}
	return nil, err
}
