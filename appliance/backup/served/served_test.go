package served

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"petal/appliance/backup"
	"petal/appliance/backup/s3test"
	"petal/appliance/stream"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// longChain is a store with a sparse disk of 1 TiB, each of whose backups has written 4 KiB at 256 places all over the disk.
type longChain struct {
	server  *s3test.Server
	config  backup.Config
	keys    backup.Keys
	writers map[uint64]int // for each offset, the backup that has written it
}

const diskSize = 1 << 40

func blockOf(offset uint64, writer int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "%24d%8d", offset, writer), 128)
}

func newLongChain(t testing.TB, increments int) *longChain {
	identity, recipient, _ := backup.NewKey()
	c := &longChain{server: s3test.Start(t), keys: must(backup.ParseKeys([]byte(identity))), writers: map[uint64]int{}}
	c.config = backup.Config{URL: "s3://" + s3test.Bucket + "/site", Endpoint: c.server.Endpoint,
		Credentials: backup.Credentials{AccessKey: s3test.AccessKey, SecretKey: s3test.SecretKey}}
	w := backup.Writer{Store: must(backup.Open(c.config)), Secret: make([]byte, 32), Recipients: []string{recipient}}
	defer w.Store.Close()
	random := rand.New(rand.NewPCG(1, 2))
	for n := range increments + 1 {
		var list []stream.Extent
		for i := range uint64(256) {
			offset := i*(diskSize/256) + 4096*random.Uint64N(diskSize/256/4096)
			list, c.writers[offset] = append(list, stream.Extent{Offset: offset, Length: 4096, Data: blockOf(offset, n)}), n
		}
		must(w.Write(t.Context(), backup.Source{DiskID: "d", Contents: fmt.Sprint(n), HasBase: func(string) bool { return true },
			Send: func(_ context.Context, since string, _ uint64, to io.Writer) error {
				out := must(stream.NewWriter(to, stream.Header{Disk: "data", Snapshot: "s", ID: fmt.Sprint(n), Since: since, SinceID: since,
					Size: diskSize, BlockSize: 512}))
				if err := out.Add(stream.Pack(list)); err != nil {
					return err
				}
				return out.End()
			}}))
	}
	return c
}

// attach does what `petal backup serve` and a host do, up to the read of the partition table.
func (c *longChain) attach(t testing.TB) (*Server, *initiator.Disk) {
	ctx, store := t.Context(), must(backup.Open(c.config))
	t.Cleanup(store.Close)
	catalog := must(store.List(ctx, backup.Filter{}))
	chain := must(store.OpenChain(ctx, catalog, must(catalog.Find("data", "", time.Time{})), backup.ChainOptions{Keys: c.keys}))
	h := must(chain.Header(ctx))
	s := must(Start(Config{Source: chain, Size: h.Size, BlockSize: h.BlockSize, Listen: "127.0.0.1:0", Failed: func(err error) { t.Error(err) }}))
	t.Cleanup(s.Close)
	session := must(initiator.Dial(ctx, initiator.URL{Host: s.Portal, Target: s.Target, User: s.User, Secret: s.Secret}, initiator.Options{}))
	t.Cleanup(session.Close)
	d := must(initiator.OpenDisk(ctx, session))
	read(t, d, 0)
	return s, d
}

func read(t testing.TB, d *initiator.Disk, offset uint64) []byte {
	data := make([]byte, 4096)
	for attempts := 1; ; attempts++ {
		err := d.Read(t.Context(), offset/512, data)
		if err == nil {
			return data
		}
		if !strings.Contains(strings.ToLower(err.Error()), "busy") || attempts == 50 {
			t.Fatal(err)
		}
	}
}

// TestLongChain checks that a cold read fetches one object, whichever backup has its data, and that hosts need the secret.
func TestLongChain(t *testing.T) {
	testenv.SlowRace(t)
	increments := testenv.Scale(8, 180)
	c := newLongChain(t, increments)
	var requests, objects atomic.Int64
	c.server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if requests.Add(1); strings.HasSuffix(r.URL.Path, ".age") {
			objects.Add(1)
		}
		next.ServeHTTP(w, r)
	})
	s, d := c.attach(t)
	if t.Logf("the login has taken %d requests", requests.Load()); objects.Load() > 1 {
		t.Errorf("the login has fetched %d objects", objects.Load())
	}
	seen := map[int]bool{}
	for _, offset := range slices.Sorted(maps.Keys(c.writers)) {
		if writer := c.writers[offset]; !seen[writer] {
			seen[writer] = true
			requests.Store(0)
			if got := read(t, d, offset); !bytes.Equal(got, blockOf(offset, writer)) || requests.Load() != 1 {
				t.Errorf("the block of backup %d has taken %d requests, and begins with %q", writer, requests.Load(), got[:32])
			}
		}
	}
	if _, err := initiator.Dial(t.Context(), initiator.URL{Host: s.Portal, Target: s.Target}, initiator.Options{}); err == nil {
		t.Error("a host without the secret is let in")
	}
	if again, _ := c.attach(t); again.WWID == s.WWID || again.Secret == s.Secret || again.Target == s.Target {
		t.Errorf("two servers have %+v and %+v", s.Access, again.Access)
	}
}

// BenchmarkLogin measures the time from the start of the command to a host's first read, with 180 increments and 20 ms to the store.
func BenchmarkLogin(b *testing.B) {
	c := newLongChain(b, 180)
	c.server.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		time.Sleep(20 * time.Millisecond)
		next.ServeHTTP(w, r)
	})
	for b.Loop() {
		c.attach(b)
	}
}
