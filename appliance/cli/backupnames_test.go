package cli

import (
	"context"
	"flag"
	"io"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"petal/appliance/backup"
	"petal/appliance/stream"
	"petal/tools/testenv"
)

// TestBackupsOfOneName checks that a restore names the other backup if two snapshots have had the requested name.
func TestBackupsOfOneName(t *testing.T) {
	testenv.PastLoss(t)
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	store, err := backup.Open(backup.Config{URL: t.TempDir()})
	ok(err)
	defer store.Close()
	ok(store.Prepare(t.Context(), false))
	_, recipient, _ := backup.NewKey()
	w := backup.Writer{Store: store, Secret: make([]byte, 32), Recipients: []string{recipient}}
	for _, id := range []string{"older", "newer"} {
		send := func(_ context.Context, _ string, _ uint64, to io.Writer) error {
			out, err := stream.NewWriter(to, stream.Header{Disk: "data", Snapshot: "s", ID: id, Size: 512, BlockSize: 512})
			if err != nil {
				return err
			}
			return out.End()
		}
		_, err := w.Write(t.Context(), backup.Source{DiskID: "d", Contents: id, Send: send, HasBase: func(string) bool { return false }})
		ok(err)
	}
	catalog, err := store.List(t.Context(), backup.Filter{})
	ok(err)
	for arg, warns := range map[string]bool{"data@s": true, "data": false, catalog.Backups[1].String(): false} {
		var said strings.Builder
		c := &call{Context: cli.NewContext(nil, flag.NewFlagSet("", flag.ContinueOnError), nil), err: &said}
		b, err := findBackup(c, catalog, arg)
		if ok(err); b.Contents != "newer" || strings.Contains(said.String(), catalog.Backups[0].String()) != warns {
			t.Errorf("%s selects the %s backup, and says %q", arg, b.Contents, &said)
		}
	}
}
