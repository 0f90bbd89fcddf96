package cli

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/config"
)

// hookFlags returns the flags for commands that quiesce and resume an application around a snapshot.
func hookFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "before", Usage: "run the shell `COMMAND` first; if it fails, no snapshot is created"},
		&cli.StringFlag{Name: "after", Usage: "run the shell `COMMAND` at the end, even after a failure or an interrupt"},
		durationFlag("timeout", "give up if --before and the snapshots take longer than `TIME`", 10*time.Second),
	}
}

// withHooks runs the --before command, then do, and in every case the --after command.
func (c *call) withHooks(do func(context.Context) error) error {
	if c.String("before") == "" && c.String("after") == "" {
		return do(c.ctx())
	}
	// A terminal that closes may send several signals. None of them may end this process before the --after
	// command has started. From then on, that command runs independently.
	signals, release := signal.NotifyContext(c.ctx(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer release()
	limit := c.Duration("timeout")
	ctx, cancel := context.WithTimeout(signals, limit)
	defer cancel()
	err := c.shell(ctx, "before", func() {})
	if err == nil {
		err = do(ctx)
	}
	switch {
	case err == nil:
	case signals.Err() != nil:
		err = errors.New(c.Command.HelpName + ": interrupted")
	case ctx.Err() != nil:
		err = config.WithHint(fmt.Errorf("%s: not done within %v", c.Command.HelpName, limit),
			"if a snapshot was created anyway, the application may not have been quiesced: see `petal snapshot list`; --timeout allows more time")
	}
	if failed := c.shell(context.WithoutCancel(ctx), "after", release); failed != nil {
		return config.WithHint(errors.Join(err, failed), "the application may still be quiesced; resume it by hand")
	}
	return err
}

// shell runs the command in a flag, if any, and calls started when it is running. The command runs in a separate
// session, so it receives no signals from the terminal and cannot prompt there. Its output goes to standard error.
// When ctx ends, its whole process group is killed.
func (c *call) shell(ctx context.Context, flag string, started func()) error {
	text := c.String(flag)
	if text == "" {
		return nil
	}
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", text)
	cmd.Stdout, cmd.Stderr = c.err, c.err
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	err := cmd.Start()
	if err == nil {
		started()
		err = cmd.Wait()
	}
	if err != nil {
		return fmt.Errorf("%s: --%s: %w", c.Command.HelpName, flag, err)
	}
	return nil
}
