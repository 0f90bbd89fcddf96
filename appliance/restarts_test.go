package appliance

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

// TestPaceRestarts checks that a node under systemd pauses after a failure or a crash, and tells its clients why.
func TestPaceRestarts(t *testing.T) {
	heard, dir := listenAsManager(t), t.TempDir()
	t.Setenv("RUNTIME_DIRECTORY", dir)
	socket := filepath.Join(dir, "admin.sock")
	pauses := func(result error, want string) {
		t.Helper()
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- paceRestarts(ctx, socket, time.Hour, func() error { return result }) }()
		if said := heard(); !strings.Contains(said, want) {
			t.Errorf("systemd is told %q", said)
		}
		_, err := api.NewClient(socket).Status(ctx)
		if !api.IsKind(err, api.Unavailable) || !strings.Contains(err.Error(), want) || !strings.Contains(phrase.HintOf(err), phrase.HintOf(result)) {
			t.Errorf("the status is %v, with the hint %q", err, phrase.HintOf(err))
		}
		cancel()
		if err := <-ended; !errors.Is(err, result) {
			t.Errorf("got %v, want %v", err, result)
		}
	}
	pauses(config.WithHint(errors.New("the drive is full"), "free some space"), "the drive is full")
	for _, result := range []error{nil, config.Errors{{Problem: "a wrong key"}}} { // a pause would last for an hour
		paceRestarts(t.Context(), socket, time.Hour, func() error { return result })
	}
	if err := os.WriteFile(filepath.Join(dir, "running"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	pauses(nil, "crashed")
}
