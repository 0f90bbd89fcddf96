package cluster

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	"petal/tools/testenv"
)

const revokedTarget = "iqn.2026-11.petal:locked"

// revoke gives a cluster a CHAP secret and an access token, and revokes everything through n. It checks that
// the old key decrypts nothing afterwards.
func revoke(t *testing.T, n *Node) {
	t.Helper()
	ctx := t.Context()
	if n.State().Target(revokedTarget) == nil {
		err := errors.Join(n.Submit(ctx, &metapb.CreateTarget{Name: revokedTarget}),
			n.Targets.SetCHAP(ctx, revokedTarget, grant.Account{User: "u", Secret: "secret of the host"}))
		if err != nil {
			t.Fatal(err)
		}
	}
	_, pinned, err := n.Trust.CreateAccess(ctx, logins.Access{Name: "ci", Role: "admin"})
	if err != nil {
		t.Fatal(err)
	}
	stolen := n.Trust.ring.now.Load().ciphers[0]
	if err := n.Trust.Revoke(ctx); err != nil {
		t.Fatal(err)
	}
	s := n.State()
	_, key := s.AccessAuthority()
	if _, err := stolen.Decrypt(caOwner, key); err == nil || n.Trust.Authority() == pinned || len(s.Access())+len(s.Tokens()) > 0 {
		t.Errorf("after the revocation: %v, %d access tokens, %d join tokens", err, len(s.Access()), len(s.Tokens()))
	}
	eventually(t, n, func(s *meta.State) bool {
		x := s.Target(revokedTarget).Secrets()[0]
		_, err := stolen.Decrypt(chapOwner(revokedTarget, x.Who, x.Mutual), x.Encrypted)
		return err != nil
	})
}

// wantSecrets checks that a node decrypts the CHAP secret and the authority for access tokens.
func wantSecrets(t *testing.T, n *Node) {
	t.Helper()
	a, err := n.Targets.DecryptCHAP(revokedTarget, n.State().Target(revokedTarget).CHAP)
	if _, failed := n.Trust.AdminTLS().GetCertificate(nil); err != nil || failed != nil || a.Secret != "secret of the host" {
		t.Errorf("node %d: secret %q, %v, %v", n.self, a.Secret, err, failed)
	}
}

// TestNewNodeHasCertificate checks that a standalone node serves TLS before it has a token or a user, and keeps that authority.
func TestNewNodeHasCertificate(t *testing.T) {
	n := testNode(t, t.TempDir())
	if _, err := n.Trust.AdminTLS().GetCertificate(nil); err != nil {
		t.Fatal(err)
	}
	first := n.Trust.Authority()
	if err := (Settings{n.Trust}).EnsureAuthority(t.Context()); err != nil || n.Trust.Authority() != first {
		t.Errorf("the authority has changed: %v", err)
	}
}

// TestRevokeAlone checks that a standalone node replaces its key file, also if it crashes before the rename.
func TestRevokeAlone(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(testOptions(dir).Dir, keyFile)
	n := testNode(t, dir)
	for _, crash := range []bool{false, true} {
		old, _ := os.ReadFile(file)
		revoke(t, n)
		err := n.Close(t.Context())
		if crash {
			err = errors.Join(err, os.Rename(file, file+".next"), os.WriteFile(file, old, 0o600))
		}
		if err != nil {
			t.Fatal(err)
		}
		n = testNode(t, dir)
		wantSecrets(t, n)
		if now, err := os.ReadFile(file); err != nil || bytes.Equal(now, old) {
			t.Errorf("the key file has not changed: %v", err)
		}
	}
}

// TestRevoke checks that the authority for access tokens survives two removals but no revocation, and that a
// node which was down during the revocation gets the new keys.
func TestRevoke(t *testing.T) {
	testenv.CI(t)
	c := newTestCluster(t, 5)
	ctx, one := t.Context(), c.nodes[0]
	_, pinned, err := one.Trust.CreateAccess(ctx, logins.Access{Name: "old", Role: "viewer"})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"n5", "n4"} {
		old, _ := one.State().CA()
		if err := one.Submit(ctx, &metapb.Leave{Name: name}); err != nil {
			t.Fatal(err)
		}
		eventually(t, one, func(s *meta.State) bool { now, _ := s.CA(); return !bytes.Equal(now, old) })
		if _, err := one.Trust.AdminTLS().GetCertificate(nil); err != nil || one.Trust.Authority() != pinned || len(one.State().Tokens()) > 0 {
			t.Errorf("after the removal of %s: %v, %d join tokens", name, err, len(one.State().Tokens()))
		}
	}
	if _, _, err := one.Trust.CreateToken(ctx, time.Hour, 1); err != nil {
		t.Fatal(err)
	}
	eventually(t, one, func(s *meta.State) bool { return len(s.Conf().Voters) == 3 && !s.Conf().Joint() })
	if err := c.nodes[2].Close(ctx); err != nil {
		t.Fatal(err)
	}
	revoke(t, c.nodes[1])
	c.opts[2].Listener = listen(t, 2)
	c.start(2)
	wantSecrets(t, c.nodes[2])
}

// TestKeysChangeBeforeFirstStart checks that a machine can start although the authority has been replaced since it
// joined.
func TestKeysChangeBeforeFirstStart(t *testing.T) {
	testenv.SlowRace(t)
	c := newTestCluster(t, 2)
	ctx, one := t.Context(), c.nodes[0]
	eventually(t, one, func(s *meta.State) bool { return s.PublicKey(1) != nil })
	token, _, err := one.Trust.CreateToken(ctx, time.Hour, 1)
	if err := errors.Join(err, c.nodes[1].Close(ctx)); err != nil {
		t.Fatal(err)
	}
	c.opts[1].Dir, c.opts[1].Listener = t.TempDir(), listen(t, 1)
	if _, err := Replace(ctx, c.opts[1], token, "n2"); err != nil {
		t.Fatal(err)
	}
	revoke(t, one)
	c.start(1)
	wantSecrets(t, c.nodes[1])
}

// TestReplacedMachineKnowsNothing checks that the replacement of a machine is followed by new keys as soon as no
// join token can be used, and that access tokens survive that.
func TestReplacedMachineKnowsNothing(t *testing.T) {
	testenv.SlowRace(t)
	c := newTestCluster(t, 3) // its join token has one use left
	ctx, one, old := t.Context(), c.nodes[0], c.nodes[2]
	eventually(t, one, func(s *meta.State) bool { return len(s.Conf().Voters) == 3 && s.PublicKey(1) != nil })
	spare, pinned := one.State().Tokens()[0], one.Trust.Authority()
	first, _ := one.State().CA()
	token, _, err := one.Trust.CreateToken(ctx, time.Hour, 1)
	if err := errors.Join(err, old.Close(ctx)); err != nil {
		t.Fatal(err)
	}
	c.opts[2].Dir, c.opts[2].Listener = t.TempDir(), listen(t, 2)
	if _, err := Replace(ctx, c.opts[2], token, "n3"); err != nil {
		t.Fatal(err)
	}
	c.start(2)
	if now, _ := one.State().CA(); !bytes.Equal(now, first) {
		t.Error("the authority has changed while a join token could be used")
	}
	if err := one.Submit(ctx, &metapb.DeleteToken{Hash: spare.Hash[:]}); err != nil {
		t.Fatal(err)
	}
	n := c.nodes[2]
	eventually(t, n, func(s *meta.State) bool { now, _ := s.CA(); return !bytes.Equal(now, first) })
	_, key := n.State().CA()
	if _, err := old.Trust.ring.decrypt(caOwner, key); err == nil {
		t.Error("the replaced machine decrypts the key of the new authority")
	}
	if _, err := n.Trust.AdminTLS().GetCertificate(nil); err != nil || n.Trust.Authority() != pinned {
		t.Errorf("the holder of an access token does not recognize the new machine: %v", err)
	}
}
