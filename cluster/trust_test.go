package cluster

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	"petal/cluster/meta/plans"
	"petal/cluster/peer/pki"
	"petal/tools/testenv"
)

// TestRemovedNodeKnowsNothing checks that removing a node replaces the authority and the key without
// breaking any connection, that a node that was down and a new node are both accepted afterwards, and that
// the removed node's keys decrypt nothing new.
func TestRemovedNodeKnowsNothing(t *testing.T) {
	testenv.CI(t)
	c := newTestCluster(t, 4)
	ctx := t.Context()
	one, removed := c.nodes[0], c.nodes[1]
	for _, n := range c.nodes {
		if err := n.Introduce(ctx, Introduction{}); err != nil {
			t.Fatal(err)
		}
	}
	const before, after = "iqn.2026-11.petal:before", "iqn.2026-11.petal:after"
	account := func(target string) {
		t.Helper()
		if err := one.Submit(ctx, &metapb.CreateTarget{Name: target}); err != nil {
			t.Fatal(err)
		}
		if err := one.Targets.SetCHAP(ctx, target, grant.Account{User: "u", Secret: "secret of " + target}); err != nil {
			t.Fatal(err)
		}
	}
	account(before)
	mutual := grant.Account{User: "h", Secret: "secret of the host", MutualUser: "t", MutualSecret: "secret of the target"}
	if err := errors.Join(one.Targets.SetCHAPUser(ctx, before, "iqn.2026-11.host:a", mutual), one.Targets.SetCHAP(ctx, "", mutual)); err != nil {
		t.Fatal(err)
	}
	eventually(t, removed, func(s *meta.State) bool { return s.Target(before) != nil })
	eventually(t, one, func(s *meta.State) bool { return len(s.Conf().Voters) >= 3 })
	old, _ := one.State().CA()
	door := c.nodes[2].Trust.AdminTLS()
	shown := func() [32]byte {
		t.Helper()
		cert, err := door.GetCertificate(nil)
		if err != nil {
			t.Fatal(err)
		}
		return sha256.Sum256(cert.Certificate[1])
	}
	_, believed, err := one.Trust.CreateAccess(ctx, logins.Access{Name: "ci", Role: "viewer"})
	if err != nil || believed != shown() || believed != one.Trust.Authority() {
		t.Errorf("a remote client does not trust another node: %v", err)
	}
	if err := c.nodes[3].Close(ctx); err != nil {
		t.Fatal(err)
	}
	c.nodes[3] = nil
	resets := func() (sum uint64) {
		for _, s := range one.net.(*tcp).Status() {
			if s.Node == 3 {
				sum += s.Resets
			}
		}
		return sum
	}
	lost := resets()

	if err := one.Submit(ctx, &metapb.Leave{Name: "n2"}); err != nil {
		t.Fatal(err)
	}
	replaced := func(s *meta.State) bool { now, _ := s.CA(); return !bytes.Equal(now, old) && !s.AuthorityDue() }
	eventually(t, one, replaced)
	eventually(t, c.nodes[2], replaced)
	eventually(t, one, func(s *meta.State) bool { // until the existing secrets are encrypted again
		_, old := removed.Targets.DecryptCHAP(before, s.Target(before).CHAP)
		_, user := removed.Targets.DecryptCHAPUser(before, s.Target(before).Users[0])
		_, discovery := removed.Targets.DecryptCHAP("", s.Discovery())
		return old != nil && user != nil && discovery != nil
	})
	if a, err := one.Targets.DecryptCHAPUser(before, one.State().Target(before).Users[0]); err != nil || a != mutual {
		t.Errorf("the account of a host under the new key: %v, %v", a, err)
	}
	account(after)
	if now := shown(); now != believed || now != one.Trust.Authority() {
		t.Error("the holder of an access token does not recognize the cluster after the removal")
	}
	s := one.State()
	if !slices.ContainsFunc(s.Events(), func(e *change.Event) bool { return strings.Contains(e.Text, "new certificate authority") }) {
		t.Error("no event reports the new certificate authority")
	}
	_, sealed := s.CA()
	if _, err := removed.Trust.ring.decrypt(caOwner, sealed); err == nil {
		t.Error("the removed node decrypts the key of the new certificate authority")
	}
	if _, err := removed.Targets.DecryptCHAP(after, s.Target(after).CHAP); err == nil {
		t.Error("the removed node decrypts a later secret")
	}

	r, err := OpenRecovery(ctx, c.opts[3], nil)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(r.Answer, "n1") || !slices.Contains(r.Answer, "n3") {
		t.Errorf("a node that was down considers live nodes lost: only %q answer", r.Answer)
	}
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}

	c.opts[3].Listener = listen(t, 3)
	c.start(3)
	eventually(t, c.nodes[3], func(s *meta.State) bool { return s.Target(after) != nil })
	next := c.opts[3]
	next.Name, next.Dir, next.Listener = "n5", filepath.Join(filepath.Dir(next.Dir), "n5"), listen(t, 4)
	next.Bricks = []BrickOptions{{Path: next.Dir + "-brick", Journal: 64 << 20, Capacity: 256 << 20}}
	c.opts, c.nodes = append(c.opts, next), append(c.nodes, nil)
	token, _, err := c.nodes[2].Trust.CreateToken(ctx, time.Hour, 1)
	if err != nil {
		t.Fatal(err)
	}
	if err := Join(ctx, next, token); err != nil {
		t.Fatal(err)
	}
	c.start(4)
	now, _ := one.State().CA()
	for _, i := range []int{0, 2, 3, 4} {
		n := c.nodes[i]
		for _, target := range []string{before, after} {
			if a, err := n.Targets.DecryptCHAP(target, n.State().Target(target).CHAP); err != nil || a.Secret != "secret of "+target {
				t.Errorf("node %d reads the secret of %s: %q, %v", i+1, target, a.Secret, err)
			}
		}
		limit, cancel := context.WithTimeout(ctx, time.Minute)
		for {
			own, err := pki.Load(filepath.Join(c.opts[i].Dir, "tls"), nil)
			if err == nil && bytes.Equal(own.AuthorityPEM(), now) {
				break
			}
			select {
			case <-time.After(10 * time.Millisecond):
				continue
			case <-limit.Done():
				t.Errorf("node %d has no certificate of the new certificate authority: %v", i+1, err)
			}
			break
		}
		cancel()
	}
	if n := resets(); n != lost {
		t.Errorf("two nodes that stayed lost their connections %d times", n-lost)
	}
}

// TestRemovedWhileAway removes a node while it is down, which replaces the authority. The node must learn of
// its removal from peers that no longer trust its certificate, and must never serve again, even when it
// reaches no peer.
func TestRemovedWhileAway(t *testing.T) {
	testenv.PastLoss(t)
	testenv.SlowRace(t)
	c := newTestCluster(t, 3)
	ctx := t.Context()
	for _, n := range c.nodes {
		if err := n.Introduce(ctx, Introduction{}); err != nil {
			t.Fatal(err)
		}
	}
	one := c.nodes[0]
	old, _ := one.State().CA()
	eventually(t, c.nodes[2], func(s *meta.State) bool { return s.PublicKey(1) != nil && s.PublicKey(2) != nil })
	if err := c.nodes[2].Close(ctx); err != nil {
		t.Fatal(err)
	}
	c.nodes[2] = nil
	if err := one.Submit(ctx, &metapb.Leave{Name: "n3"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, one, func(s *meta.State) bool { now, _ := s.CA(); return !bytes.Equal(now, old) && !s.AuthorityDue() })

	c.opts[2].Listener = listen(t, 2)
	back, err := Open(c.opts[2])
	if err != nil {
		t.Fatal(err)
	}
	select {
	case <-back.Ready():
	case <-time.After(time.Minute):
	}
	if err := back.Failed(); err == nil || !strings.Contains(err.Error(), "no longer a member of the cluster") {
		t.Errorf("after its return: %v", err)
	}
	if err := back.Close(ctx); err != nil {
		t.Error(err)
	}
	c.opts[2].Listener = listen(t, 2)
	if again, err := Open(c.opts[2]); err == nil {
		t.Error("the removed node starts again")
		again.Close(ctx)
	}
}

// TestTokensAreReencrypted checks that the token of a replication and the secrets of a backup store are encrypted
// again when the key changes.
func TestTokensAreReencrypted(t *testing.T) { virtual(t, tokensAreReencrypted) }

func tokensAreReencrypted(t *testing.T) {
	n := newMemCluster(t, 1, 1).nodes[0].Node
	d := testDisk(t, n, "data", 1<<20)
	replication := plans.Replication{Disks: []meta.ID{d.ID}, Names: []string{"data"}, To: []string{"there"}, Keep: 1}
	if err := n.SetReplication(t.Context(), replication, "its token"); err != nil {
		t.Fatal(err)
	}
	store := &plans.BackupStore{Name: "s", URL: "/b", Recipients: []string{"age1"}, Secrets: n.Trust.EncryptStoreSecrets([]byte("its keys"))}
	if err := n.Submit(t.Context(), store.Command(nil)); err != nil {
		t.Fatal(err)
	}
	former := n.Trust.ring.now.Load().ciphers[0]
	if err := n.Trust.ring.set(&keys{list: []secretKey{{1}, n.Trust.ring.key()}}); err != nil {
		t.Fatal(err)
	}
	n.Trust.reencrypt()
	eventually(t, n, func(s *meta.State) bool {
		_, err := former.Decrypt(plans.TokenOwner, s.Replication(d.ID).Token)
		return err != nil
	})
	if token, err := n.ReplicationToken(n.State().Replication(d.ID)); err != nil || token != "its token" {
		t.Errorf("under the new key: %q, %v", token, err)
	}
	secrets, err := n.Trust.ring.now.Load().ciphers[0].Decrypt(plans.StoreOwner, n.State().BackupStoreNamed("s").Secrets)
	if err != nil || string(secrets) != "its keys" {
		t.Errorf("the store's secrets under the new key: %q, %v", secrets, err)
	}
}
