package cli

import (
	"errors"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"

	"petal/appliance"
	"petal/appliance/config"
)

// runNode runs a node until SIGTERM or SIGINT. SIGHUP makes the node reload its configuration, unless the signal
// means that the node's terminal was closed. In that case the node stops.
func (c *call) runNode(conf *config.Config, read func() (*config.Config, error)) error {
	ctx, cancel := c.untilSignal()
	defer cancel()
	hangups, requests := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case s := <-hangups:
				if terminalGone() {
					cancel()
					return
				}
				select {
				case requests <- s:
				default: // a reload is already pending, and will read the current file
				}
			}
		}
	}()
	if c.String("dir") != "" {
		read = nil
	}
	return appliance.Run(ctx, conf, appliance.Reload{Requests: requests, Read: read}, c.err)
}

// terminalGone reports whether standard error was a terminal that has hung up.
func terminalGone() bool {
	_, err := unix.IoctlGetTermios(int(os.Stderr.Fd()), unix.TCGETS)
	return errors.Is(err, unix.EIO)
}
