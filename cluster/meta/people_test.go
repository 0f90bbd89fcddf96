package meta

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/metapb"
)

func destinationCmd(s *State, now int64, settings string) *metapb.Command {
	old, _ := s.DestinationOf("webhook")
	cmd := Command(&metapb.SetDestination{Kind: "webhook", Replaces: old.Receiver, EncryptedSettings: []byte(settings)})
	cmd.UnixMs = now
	return cmd
}

// TestSettingsAreStoredAndReencrypted checks that people and destinations survive encoding, that their secrets can be
// replaced without ending logins, and that a revocation also stops the requests in progress.
func TestSettingsAreStoredAndReencrypted(t *testing.T) {
	add := Command(&metapb.AddUser{Name: "ops", Role: "admin", EncryptedPassword: []byte("a")})
	provider := Command(&metapb.SetOpenID{Provider: &metapb.OpenID{Issuer: "i", ClientId: "c", EncryptedSecret: []byte("b"), AdminGroups: []string{"g"}}})
	s := clusterOf(t, 2)
	s = s.with(t, add, provider, Command(&metapb.CreateLoginLink{Hash: make([]byte, 32)}), destinationCmd(s, 1, "c"))
	refused(t, s, add, ErrExists, "ops")
	refused(t, s, Command(&metapb.AddUser{Name: "a\nb", Role: "admin", EncryptedPassword: []byte("a")}), ErrInvalid, "valid name")
	refused(t, s, Command(&metapb.ChangeUser{Name: "ops", Stamp: 1 << 40, EncryptedPassword: []byte("x")}), ErrStale, "password")
	before, _ := s.People().User("ops")
	reencrypt := &metapb.Reencrypt{}
	s.EncryptedSettings(func(_ string, was []byte) {
		reencrypt.Secrets = append(reencrypt.Secrets, &metapb.Reencrypted{Token: true, Was: was, Now: slices.Concat(was, was)})
	})
	encoded := s.with(t, Command(reencrypt)).encode()
	s, err := decode(encoded)
	if err != nil || !proto.Equal(s.encode(), encoded) {
		t.Fatal("the state changes when it is decoded: ", err)
	}
	var got string
	s.EncryptedSettings(func(owner string, now []byte) { got += fmt.Sprintf("%s=%s;", owner, now) })
	if after, _ := s.People().User("ops"); got != "user ops=aa;openid=bb;notify=cc;" || after.Stamp != before.Stamp || after.Stamp == 0 {
		t.Errorf("%s, %+v", got, after)
	}
	s = s.clone()
	s.revokeTokens()
	refused(t, s, add, ErrStale, "revoked")
	refused(t, s, provider, ErrStale, "revoked")
	refused(t, s, Command(&metapb.UseLoginLink{Hash: make([]byte, 32)}), ErrNotFound, "link")
	for _, cmd := range []*metapb.Command{add, provider, Command(&metapb.CreateLoginLink{}), destinationCmd(s, 1, "c")} {
		if since(cmd) != uint32(Users) {
			t.Errorf("petal 0.2 would get %v", cmd)
		}
	}
}

// TestChangesDoNotDisplaceTheOldDestination checks that the destination which was in use for long is still told after many changes.
func TestChangesDoNotDisplaceTheOldDestination(t *testing.T) {
	s := clusterOf(t, 2)
	s = s.with(t, destinationCmd(s, 1000, "watched"))
	watched := s.NotifyDestinations()[0]
	for i := range int64(3 * maxRetiredDestinations) {
		s = s.with(t, destinationCmd(s, 9000+i, "other"))
	}
	all := s.NotifyDestinations()
	if len(all) != maxRetiredDestinations+1 || s.deliveries.len() != len(all) || all[0].Receiver != watched.Receiver || all[0].Until != watched.After+1 {
		t.Fatalf("%d deliveries for %+v", s.deliveries.len(), all)
	}
	if last := all[len(all)-1]; last.After != watched.After {
		t.Errorf("the unsent events are not inherited: %+v", last)
	}
	refused(t, s, Command(&metapb.DropDestination{Receiver: all[len(all)-1].Receiver}), ErrStale, "in use")
	s = s.with(t, Command(&metapb.DropDestination{Receiver: watched.Receiver}))
	if e := s.Events()[len(s.Events())-1]; e.Code != "notify.not-told" {
		t.Errorf("the last event is %+v", e)
	}
}
