package cluster

import (
	"path/filepath"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/cluster/peer/pki"
)

// TestRenewAfterWrongClock renews a certificate with a clock that is years ahead. At the next start, with the
// correct time, the certificate is not valid yet and must be replaced.
func TestRenewAfterWrongClock(t *testing.T) {
	dir := t.TempDir()
	opt := Options{Dir: filepath.Join(dir, "n1"), Name: "n1", CacheBytes: 1 << 20, Times: longTimes(),
		Bricks: []BrickOptions{{Path: filepath.Join(dir, "brick"), Journal: 16 << 20, Capacity: 64 << 20}},
		brick:  func(o *brick.Options) { o.SegmentBytes = 1 << 20 }}
	opt.Listener = listen(t, 0)
	if err := Init(t.Context(), opt, "test"); err != nil {
		t.Fatal(err)
	}
	opt.Listener.Close() // or the first start would wait for a twin to answer there
	run := func(ahead int) *pki.Identity {
		t.Helper()
		opt := opt
		opt.Listener = listen(t, 0)
		if err := opt.check(); err != nil {
			t.Fatal(err)
		}
		env, id, err := realEnv(&opt)
		if err != nil {
			t.Fatal(err)
		}
		env.Wall = func() time.Time { return time.Now().AddDate(ahead, 0, 0) }
		env.Transport = transportOf(&opt, id)
		n, err := OpenWith(opt, env)
		if err != nil {
			t.Fatal(err)
		}
		if err := n.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		own, err := pki.Load(filepath.Join(opt.Dir, "tls"), nil)
		if err != nil {
			t.Fatal(err)
		}
		return own
	}
	run(0) // only a start learns that the last command of Init was committed
	if own := run(3); own.NotAfter().Before(time.Now().AddDate(3, 0, 0)) {
		t.Fatalf("with the clock years ahead the certificate was not renewed: it expires %v", own.NotAfter())
	}
	if own := run(0); own.Due(time.Now()) <= 0 || own.NotAfter().After(time.Now().AddDate(2, 0, 0)) {
		t.Errorf("the certificate expires %v, and is due in %v", own.NotAfter(), own.Due(time.Now()))
	}
}
