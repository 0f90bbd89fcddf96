package cluster

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"petal/cluster/meta/change"
	"petal/cluster/peer"
	"petal/cluster/peer/pki"
	"petal/cluster/phrase"
	"petal/placement"
	"petal/tools/testenv"
)

// TestVersions checks that nodes learn each other's versions, also if a node announces only its release as
// petal 0.1 does.
func TestVersions(t *testing.T) {
	c := newTestCluster(t, 2)
	want := map[placement.NodeID]string{1: "v1.0-5-gabc", 2: ""}
	for i, n := range c.nodes {
		if got := n.Versions(); !maps.Equal(got, want) {
			t.Errorf("node %d: %v, want %v", i+1, got, want)
		}
	}
}

// TestJoinWithoutQuorum checks that a node without a majority does not report a token as unknown.
func TestJoinWithoutQuorum(t *testing.T) {
	testenv.SlowRace(t)
	c := newTestCluster(t, 2)
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	csr, err := key.Request()
	if err != nil {
		t.Fatal(err)
	}
	r := &JoinRequest{Name: "n3", Addresses: []string{"127.0.1.3:1"}}
	join := func(ctx context.Context) error {
		_, err := joiner{c.nodes[1]}.Join(ctx, [16]byte{1}, &peer.JoinRequest{CSR: csr, Name: r.Name, Addrs: r.Addresses, Extra: []byte("{}")})
		return err
	}
	if err := join(t.Context()); !errors.Is(err, peer.ErrTokenUnknown) {
		t.Errorf("with a majority: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	c.nodes[0].Close(ctx) // the only voter
	c.nodes[0] = nil
	ctx, cancel = context.WithTimeout(t.Context(), time.Second) // the join would otherwise wait for a lease, which is long here
	defer cancel()
	if err := join(ctx); !errors.Is(err, peer.ErrNotReady) {
		t.Errorf("without a majority: %v", err)
	}
}

// TestJoinWaits checks that a join waits for a cluster that has just started, and that a timeout does not
// blame the token.
func TestJoinWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := slog.New(slog.DiscardHandler)
		asked := 0
		answer, err := askToJoin(t.Context(), log, func(context.Context) (*peer.JoinAnswer, error) {
			if asked++; asked < 10 {
				return nil, peer.ErrNotReady
			}
			return &peer.JoinAnswer{Node: 4}, nil
		})
		if err != nil || answer.Node != 4 {
			t.Errorf("%+v, %v", answer, err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		asked = 0
		_, err = askToJoin(ctx, log, func(ctx context.Context) (*peer.JoinAnswer, error) {
			if asked++; asked == 1 {
				return nil, peer.ErrNotReady
			}
			<-ctx.Done()
			return nil, ctx.Err()
		})
		if !errors.Is(err, change.ErrNotYet) || errors.Is(err, context.DeadlineExceeded) || phrase.HintOf(err) == "" {
			t.Errorf("the cluster never became ready: %v", err)
		}
		used := func(context.Context) (*peer.JoinAnswer, error) { return nil, peer.ErrTokenUsed }
		if _, err = askToJoin(t.Context(), log, used); !errors.Is(err, peer.ErrTokenUsed) {
			t.Errorf("a used token: %v", err)
		}
	})
}
