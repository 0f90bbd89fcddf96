package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"petal/appliance/api"
	"petal/appliance/backup"
)

// cmdBackUp backs up a snapshot of the running node to a directory, for the recipient in the file "recipient". The
// secret, which determines the origin, is $SECRET.
func cmdBackUp(ts *testscript.TestScript, _ bool, args []string) {
	ctx, node := context.Background(), api.NewClient(ts.Getenv("PETAL_ADMIN"))
	disk, name, _ := strings.Cut(args[1], "@")
	all, err := node.Snapshots(ctx, disk)
	ts.Check(err)
	src, names := backup.Source{DiskID: disk}, map[string]string{}
	for _, x := range all {
		if names[x.Contents] = x.Name; x.Name == name {
			src.Contents = x.Contents
		}
	}
	src.HasBase = func(contents string) bool { return names[contents] != "" }
	src.Send = func(ctx context.Context, since string, _ uint64, to io.Writer) error {
		return node.Send(ctx, disk, api.Contents{Snapshot: name, Since: names[since]}, to)
	}
	store, err := backup.Open(backup.Config{URL: ts.MkAbs(args[0])})
	ts.Check(err)
	ts.Check(errors.Join(os.MkdirAll(ts.MkAbs(args[0]), 0o700), store.Prepare(ctx, false)))
	w := backup.Writer{Store: store, Secret: []byte(ts.Getenv("SECRET") + strings.Repeat("-", 32)), Recipients: strings.Fields(ts.ReadFile("recipient"))}
	b, err := w.Write(ctx, src)
	ts.Check(err)
	ts.Setenv("ORIGIN", b.Origin)
}

// cmdFlip inverts the last byte of each file that matches a pattern. A second call restores the files.
func cmdFlip(ts *testscript.TestScript, _ bool, args []string) {
	paths, _ := filepath.Glob(ts.MkAbs(args[0]))
	if len(paths) == 0 {
		ts.Fatalf("no file matches %s", args[0])
	}
	for _, path := range paths {
		data := []byte(ts.ReadFile(path))
		data[len(data)-1] ^= 0xff
		ts.Check(os.WriteFile(path, data, 0o600))
	}
}

// TestProgressBar checks that the rate and the remaining time omit what an earlier run has transferred.
func TestProgressBar(t *testing.T) {
	p := progressBar{action: "restoring", total: 400 << 20, done: 200 << 20, skipped: 100 << 20}
	if got, want := p.text(10*time.Second), "restoring [==========          ] 50% of 400MiB, 10MiB/s, 20s left"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
