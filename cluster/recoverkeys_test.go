package cluster

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"petal/cluster/grant"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/plans"
	"petal/tools/testenv"
)

// TestRecoverKeys recovers a member that has lost its directory, with or without its key. The bricks must
// reveal no secret, the node must start, and exactly the secrets that its key decrypts must remain.
func TestRecoverKeys(t *testing.T) {
	testenv.SlowRace(t)
	const target, secret, token = "iqn.2026-11.petal:data", "a secret of the host", "a token of another cluster"
	for name, want := range map[string]LostSecrets{
		"with the key": {},
		"without it":   {Targets: []string{target}, Discovery: true, Replications: []string{"data"}, BackupStores: []string{"s"}, Authority: true},
	} {
		t.Run(name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			dir, ctx := t.TempDir(), t.Context()
			options := func() Options { return damageOptions(listen(t, 0), dir, new(bytes.Buffer)) }
			initIn(t, dir)
			n, err := Open(options())
			must(err)
			d := testDisk(t, n, "data", 1<<20)
			must(n.Targets.SetCHAP(ctx, target, grant.Account{User: "u", Secret: secret}))
			must(n.Targets.SetCHAP(ctx, "", grant.Account{User: "u", Secret: secret}))
			must(n.SetReplication(ctx, plans.Replication{Disks: []meta.ID{d.ID}, Names: []string{"data"}, To: []string{"127.0.0.1:1"}, Keep: 1}, token))
			store := &plans.BackupStore{Name: "s", URL: "/b", Recipients: []string{"age1"}, Secrets: n.Trust.EncryptStoreSecrets([]byte(token))}
			must(n.Submit(ctx, store.Command(nil)))
			access, _, err := n.Trust.CreateAccess(ctx, logins.Access{Name: "alice", Role: "admin"})
			must(err)
			must(n.Close(ctx))

			node := filepath.Join(dir, "node")
			key, err := os.ReadFile(filepath.Join(node, keyFile))
			must(err)
			for file, content := range readTree(t, filepath.Join(dir, "brick")) {
				for _, s := range [][]byte{[]byte(secret), []byte(token), access[:], key, []byte("PRIVATE KEY")} {
					if bytes.Contains(content, s) {
						t.Errorf("%s on the brick contains %q", file, s)
					}
				}
			}
			must(os.RemoveAll(node))
			if !want.Authority {
				writeTree(t, node, map[string][]byte{keyFile: key})
			}
			wantRefusal(t, "a member without its state", options(), change.ErrInUse)
			r, err := OpenRecovery(ctx, options(), nil)
			must(err)
			must(r.Do("test"))
			must(r.Close())
			if !reflect.DeepEqual(r.Secrets, want) {
				t.Errorf("lost secrets: %+v, want %+v", r.Secrets, want)
			}

			n, err = Open(options())
			must(err)
			defer n.Close(ctx)
			chap := n.State().Target(target).CHAP
			if a, _ := n.Targets.DecryptCHAP(target, chap); !chap.Enabled() || (a.Secret == secret) == want.Authority {
				t.Errorf("CHAP is required: %t; the secret is %q", chap.Enabled(), a.Secret)
			}
			if left := len(n.State().Access()) > 0; left == want.Authority {
				t.Errorf("the access token is left: %t", left)
			}
			_, _, err = n.Trust.CreateAccess(ctx, logins.Access{Name: "bob", Role: "admin"}) // needs a usable authority
			must(err)
		})
	}
}
