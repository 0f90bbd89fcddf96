package logins_test

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/conv"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/logins"
	"petal/cluster/meta/metapb"
	. "petal/cluster/meta/metatest"
)

func destinationCmd(s *meta.State, now int64, settings string) *metapb.Command {
	old, _ := s.DestinationOf("webhook")
	cmd := meta.Command(&metapb.SetDestination{Kind: "webhook", Replaces: old.Receiver, EncryptedSettings: []byte(settings)})
	cmd.UnixMs = now
	return cmd
}

// TestSettingsAreStoredAndReencrypted checks that people and destinations survive encoding, that their secrets can be
// replaced without ending logins, and that a revocation also stops the requests in progress.
func TestSettingsAreStoredAndReencrypted(t *testing.T) {
	add := meta.Command(&metapb.AddUser{Name: "ops", Role: "admin", EncryptedPassword: []byte("a")})
	provider := meta.Command(&metapb.SetOpenID{Provider: &metapb.OpenID{Issuer: "i", ClientId: "c", EncryptedSecret: []byte("b"), AdminGroups: []string{"g"}}})
	s := ClusterOf(t, 2)
	s = With(t, s, add, provider, meta.Command(&metapb.CreateLoginLink{Hash: make([]byte, 32)}), destinationCmd(s, 1, "c"))
	Refused(t, s, add, change.ErrExists, "ops")
	Refused(t, s, meta.Command(&metapb.AddUser{Name: "a\nb", Role: "admin", EncryptedPassword: []byte("a")}), change.ErrInvalid, "valid name")
	Refused(t, s, meta.Command(&metapb.ChangeUser{Name: "ops", Stamp: 1 << 40, EncryptedPassword: []byte("x")}), change.ErrStale, "password")
	before, _ := s.People().User("ops")
	reencrypt := &metapb.Reencrypt{}
	s.EncryptedSettings(func(_ string, was []byte) {
		reencrypt.Secrets = append(reencrypt.Secrets, &metapb.Reencrypted{Token: true, Was: was, Now: slices.Concat(was, was)})
	})
	encoded := Encode(With(t, s, meta.Command(reencrypt)))
	s, err := Decode(encoded)
	if err != nil || !proto.Equal(Encode(s), encoded) {
		t.Fatal("the state changes when it is decoded: ", err)
	}
	var got string
	s.EncryptedSettings(func(owner string, now []byte) { got += fmt.Sprintf("%s=%s;", owner, now) })
	if after, _ := s.People().User("ops"); got != "user ops=aa;openid=bb;notify=cc;" || after.Stamp != before.Stamp || after.Stamp == 0 {
		t.Errorf("%s, %+v", got, after)
	}
	keys := conv.Map(s.Nodes(), func(v *layout.Node) *metapb.NodeKey { return &metapb.NodeKey{Node: uint32(v.ID), Wrapped: []byte{1}} })
	s = With(t, s, meta.Command(&metapb.SetCA{Certificate: []byte("old")}),
		meta.Command(&metapb.SetCA{Replaces: []byte("old"), Certificate: []byte("new"), Keys: keys, Revoke: true}))
	Refused(t, s, add, change.ErrStale, "revoked")
	Refused(t, s, provider, change.ErrStale, "revoked")
	Refused(t, s, meta.Command(&metapb.UseLoginLink{Hash: make([]byte, 32)}), change.ErrNotFound, "link")
	for _, cmd := range []*metapb.Command{add, provider, meta.Command(&metapb.CreateLoginLink{}), destinationCmd(s, 1, "c")} {
		if meta.ReleaseOf(cmd) != uint32(change.Users) {
			t.Errorf("petal 0.2 would get %v", cmd)
		}
	}
}

// TestChangesDoNotDisplaceTheOldDestination checks that the destination which was in use for long is still told after many changes.
func TestChangesDoNotDisplaceTheOldDestination(t *testing.T) {
	s := ClusterOf(t, 2)
	s = With(t, s, destinationCmd(s, 1000, "watched"))
	watched := s.NotifyDestinations()[0]
	for i := range int64(3 * logins.MaxRetiredDestinations) {
		s = With(t, s, destinationCmd(s, 9000+i, "other"))
	}
	all := s.NotifyDestinations()
	if len(all) != logins.MaxRetiredDestinations+1 || len(Encode(s).Deliveries) != len(all) || all[0].Receiver != watched.Receiver ||
		all[0].Until != watched.After+1 {
		t.Fatalf("%d deliveries for %+v", len(Encode(s).Deliveries), all)
	}
	if last := all[len(all)-1]; last.After != watched.After {
		t.Errorf("the unsent events are not inherited: %+v", last)
	}
	Refused(t, s, meta.Command(&metapb.DropDestination{Receiver: all[len(all)-1].Receiver}), change.ErrStale, "in use")
	s = With(t, s, meta.Command(&metapb.DropDestination{Receiver: watched.Receiver}))
	if e := s.Events()[len(s.Events())-1]; e.Code != "notify.not-told" {
		t.Errorf("the last event is %+v", e)
	}
}
