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

// runNode runs a node until SIGTERM or SIGINT. After SIGHUP the node reads its configuration
// again. But if SIGHUP arrives because the node's terminal was closed, the node stops.
func (c *call) runNode(conf *config.Config, read func() (*config.Config, error)) error {
	ctx, cancel := c.untilSignal()
	defer cancel()
	hangups, asked := make(chan os.Signal, 1), make(chan os.Signal, 1)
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
				case asked <- s:
				default: // a reload is already waiting, and will read the present file
				}
			}
		}
	}()
	if c.String("dir") != "" {
		read = nil
	}
	return appliance.Run(ctx, conf, appliance.Reload{Requests: asked, Read: read}, c.err)
}

// terminalGone reports whether standard error was a terminal that has hung up.
func terminalGone() bool {
	_, err := unix.IoctlGetTermios(int(os.Stderr.Fd()), unix.TCGETS)
	return errors.Is(err, unix.EIO)
}
