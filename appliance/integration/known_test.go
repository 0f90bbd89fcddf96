package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"petal/appliance/api"
	"petal/target/initiator"
	"petal/tools/testenv"
)

// TestKnownEverywhere checks that a host can log in on any node immediately after a command has created a
// disk, granted access or set a CHAP user. Initiators treat a refusal as final. Refused logins must appear in
// the events.
func TestKnownEverywhere(t *testing.T) {
	testenv.Long(t)
	d := startCluster(t, t.TempDir(), "--size", "64MiB", "--scale", "3") // a node refuses logins while its lease is expired
	ctx, node := context.Background(), d.clientOf(1)
	const rounds = 20
	logins, refused := map[string]int{}, map[string]int{}
	var mu sync.Mutex
	everywhere := func(what, target string, o initiator.Options) {
		var all sync.WaitGroup
		for _, n := range others(3, 1) {
			all.Go(func() {
				s, err := initiator.Dial(ctx, initiator.URL{Host: d.portal(n), Target: target}, o)
				mu.Lock()
				defer mu.Unlock()
				logins[what]++
				if no := (*initiator.LoginError)(nil); errors.As(err, &no) {
					refused[what]++
					t.Errorf("%s, at once at n%d: %v", what, n, err)
				} else if err != nil {
					t.Errorf("%s, n%d: %v", what, n, err)
				} else {
					s.Logout(ctx)
				}
			})
		}
		all.Wait()
	}
	for i := range rounds {
		name := fmt.Sprintf("d%d", i)
		target, host := "iqn.2026-11.petal:"+name, fmt.Sprintf("iqn.2026-11.com.example:host%d", i)
		if _, err := node.CreateDisk(ctx, api.NewDisk{Name: name, Size: 1 << 20, Open: true}); err != nil {
			t.Fatal(err)
		}
		everywhere("a new disk", target, initiator.Options{Name: host})
		if _, err := node.SetACL(ctx, target, []string{"iqn.2026-11.com.example:other"}); err != nil {
			t.Fatal(err)
		}
		if _, err := node.SetACL(ctx, target, []string{"iqn.2026-11.com.example:other", host}); err != nil {
			t.Fatal(err)
		}
		everywhere("let in", target, initiator.Options{Name: host})
		secret := fmt.Sprintf("a secret of host %d", i)
		if _, err := node.SetCHAP(ctx, target, api.CHAPAccount{User: "host", Secret: secret}); err != nil {
			t.Fatal(err)
		}
		everywhere("a new CHAP user", target, initiator.Options{Name: host, User: "host", Secret: secret})
	}
	t.Logf("refused %v of %v", refused, logins)
	for _, target := range []string{"iqn.2026-11.petal:dO", "iqn.2026-11.petal:d0"} {
		if _, err := initiator.Dial(ctx, initiator.URL{Host: d.portal(2), Target: target},
			initiator.Options{Name: "iqn.2026-11.com.example:stranger"}); err == nil {
			t.Errorf("a stranger is let in to %s", target)
		}
	}
	eventually(t, healLimit, "who was refused what is in the events of every node", func() bool {
		events, err := d.clientOf(4).Events(ctx, 0)
		told := func(words string) bool {
			return slices.ContainsFunc(events, func(e api.Event) bool {
				return e.Kind == "refused" && e.Node == "n2" && strings.Contains(e.Text, "example:stranger was refused at target "+words)
			})
		}
		return err == nil && told("iqn.2026-11.petal:do: there is no such target") && told("iqn.2026-11.petal:d0: it is not in the access list")
	})
}
