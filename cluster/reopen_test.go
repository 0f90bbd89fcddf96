package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"petal/cluster/brick"
	"petal/journal/vfs"
	"petal/tools/testenv"
)

// driveErrors are codes with which Linux reports a drive or a file system that fails.
var driveErrors = []string{"EIO", "EUCLEAN", "EBADMSG", "ENODATA", "EILSEQ", "EREMOTEIO", "ENXIO", "ETIMEDOUT", "EROFS"}

// openFaulty starts a process in whose environment edit has replaced a file system.
func (c *memCluster) openFaulty(i int, edit func(*Env)) {
	c.t.Helper()
	env := c.env(c.nodes[i])
	edit(&env)
	n, err := OpenWith(c.nodes[i].opt, env)
	c.must(err)
	c.nodes[i].Node = n
	c.leased(i)
}

// TestFullBrickReopens starts a node with a file system that is too full to open its brick. The cluster state must say so, and
// the brick must return when there is room.
func TestFullBrickReopens(t *testing.T) {
	testenv.SlowRace(t)
	for _, code := range []string{"ENOSPC", "EDQUOT"} {
		virtual(t, func(t *testing.T) {
			x := newRestoreTest(t, 1, 1)
			s := x.nodes[0]
			x.kill(0)
			drive := vfs.NewFault(s.disk, vfs.MustPlan("create * fail "+code+"\nwrite * fail "+code), 1)
			x.openFaulty(0, func(env *Env) { env.Bricks[0].FS = drive })
			<-time.After(10 * time.Second)
			index := s.State().Index()
			<-time.After(30 * time.Second)
			if b := s.State().Node(1).Brick(0); !b.NoSpace || !LacksOnlySpace(s.Status().Bricks[0].Failed) || s.State().Index() != index {
				t.Fatalf("%s: the brick is %+v, after %d further changes", code, b, s.State().Index()-index)
			}
			drive.SetPlan(nil)
			<-time.After(5 * time.Second)
			if b := s.State().Node(1).Brick(0); b.NoSpace || !b.Failed.IsZero() || !x.holds("data", 1) {
				t.Errorf("%s: with room, the brick is %+v: %v", code, b, s.Status().Bricks[0].Failed)
			}
		})
	}
}

// TestFailedLogNeedsRestart checks that a node asks for a new start after any error of its log, and that this start loses nothing.
func TestFailedLogNeedsRestart(t *testing.T) {
	testenv.SlowRace(t)
	virtual(t, func(t *testing.T) {
		x := newRestoreTest(t, 1, 1)
		s := x.nodes[0]
		for _, code := range append(driveErrors, "ENOSPC") {
			x.kill(0)
			drive := vfs.NewFault(s.dir, nil, 1)
			x.openFaulty(0, func(env *Env) { env.FS = drive })
			drive.SetPlan(vfs.MustPlan("write meta/raft/* fail " + code))
			s.logEvent("test", code, nil)
			<-time.After(time.Second)
			if !isClosed(s.LogFailed()) || s.Leased() || s.RaftStatus().Unsaved == nil {
				t.Errorf("%s: the node has the lease %t and the status %+v", code, s.Leased(), s.RaftStatus())
			}
		}
		x.kill(0)
		x.start(0)
		if !x.holds("data", 1) {
			t.Error("the last write is lost")
		}
	})
}

// TestRecoveryBesideBrokenDrive checks that a recovery does without one drive of two, whatever error that drive returns.
func TestRecoveryBesideBrokenDrive(t *testing.T) {
	virtual(t, func(t *testing.T) {
		x := newRestoreTest(t, 1, 2)
		s := x.nodes[0]
		x.kill(0)
		for _, code := range driveErrors {
			r := &Recovery{env: x.env(s)}
			r.env.Bricks[1].FS = vfs.NewFault(s.more[0].disk, vfs.MustPlan("any * fail "+code), 1)
			if bricks, err := r.readBricks(&s.opt); err != nil || len(bricks) != 1 || len(r.Unread) != 1 {
				t.Errorf("%s: %d bricks, and the errors %v and %v", code, len(bricks), err, r.Unread)
			}
		}
	})
}

// TestRenewedCertificateIsSavedLater renews a certificate while it cannot be written. The next check must write it.
func TestRenewedCertificateIsSavedLater(t *testing.T) {
	dir := t.TempDir()
	opt := Options{Dir: filepath.Join(dir, "n1"), Name: "n1", CacheBytes: 1 << 20, Times: longTimes(), Listener: listen(t, 0),
		Bricks: []BrickOptions{{Path: filepath.Join(dir, "brick"), Journal: 16 << 20, Capacity: 64 << 20}},
		brick:  func(o *brick.Options) { o.SegmentBytes = 1 << 20 }}
	if err := Init(t.Context(), opt, "test"); err != nil {
		t.Fatal(err)
	}
	opt.Listener.Close() // the start would wait for an answer at its former address
	opt.Listener = listen(t, 0)
	n, err := Open(opt)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close(t.Context())
	tls := filepath.Join(opt.Dir, "tls")
	if err := errors.Join(os.RemoveAll(tls), os.WriteFile(tls, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	_, own := n.Trust.identity()
	n.Trust.renewing.Lock()
	err = n.Trust.renewNow(own)
	n.Trust.renewing.Unlock()
	if err == nil {
		t.Fatal("a certificate was written below a file")
	}
	os.Remove(tls)
	n.Trust.renewIfDue()
	if _, err := loadCertificate(&opt); err != nil {
		t.Error(err)
	}
}
