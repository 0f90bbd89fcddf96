package appliance

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

// systemd starts a node that has failed again at once, so that hosts hardly notice a crash, and it never gives up. The node itself
// therefore slows down the attempts that keep failing. A new process also gets a new view of the mounts, which the service's
// sandbox may need after a drive was repaired. petal-pace.service slows down the attempts that fail before this code runs.

// restartPause is the least time between two attempts that fail.
const restartPause = 5 * time.Second

// FailStart returns err, the reason why Run cannot be called. Under systemd it first pauses as Run does after an error.
func FailStart(ctx context.Context, err error) error {
	socket := filepath.Join(os.Getenv("RUNTIME_DIRECTORY"), filepath.Base(config.DefaultSocket))
	return paceRestarts(ctx, socket, restartPause, func() error { return err })
}

// paceRestarts calls run, and returns its result. Under systemd it pauses after an error, and meanwhile answers every request at
// the admin socket with that error. It also pauses before run if the previous process has crashed soon after its start.
func paceRestarts(ctx context.Context, socket string, pause time.Duration, run func() error) error {
	dir := os.Getenv("RUNTIME_DIRECTORY")
	if dir == "" || os.Getenv("NOTIFY_SOCKET") == "" {
		return run()
	}
	running := filepath.Join(dir, "running")
	if crashed, err := os.Stat(running); err == nil {
		refuseFor(ctx, min(pause, pause-time.Since(crashed.ModTime())), socket,
			config.WithHint(errors.New("its last process has crashed"), "`journalctl --unit petal` shows why"))
	}
	_ = os.WriteFile(running, nil, 0o600) // without the file, there is only no pause
	err := run()
	os.Remove(running)
	if err != nil && !errors.As(err, new(config.Errors)) { // systemd does not repeat those
		refuseFor(ctx, pause, socket, err)
	}
	return err
}

// refuseFor tells systemd and the clients of the admin socket why the node does not run, until the time has passed or ctx ends.
func refuseFor(ctx context.Context, d time.Duration, socket string, why error) {
	if d <= 0 || ctx.Err() != nil {
		return
	}
	refusal := &api.Error{Kind: api.Unavailable, Message: "the node is not running: " + api.OneLine(why.Error()),
		Advice: "systemd keeps trying to start the node; run `systemctl stop petal` before you work on its files"}
	if hint := phrase.HintOf(why); hint != "" {
		refusal.Advice = hint + "; " + refusal.Advice
	}
	if l, err := server.Listen(socket); err == nil {
		s := &http.Server{Handler: server.Refusing(refusal), ReadHeaderTimeout: d}
		go s.Serve(l)
		defer os.Remove(socket)
		defer l.Close()
		defer s.Close()
	}
	notifySystemd("STATUS=" + refusal.Message)
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	<-ctx.Done()
}
