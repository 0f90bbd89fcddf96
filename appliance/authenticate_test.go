package appliance

import (
	"strings"
	"testing"
	"time"

	"petal/appliance/api"
	"petal/cluster/meta"
)

// TestWhoHasAToken: one that has expired lets nobody in, nor one whose holder would believe
// a node that was removed.
func TestWhoHasAToken(t *testing.T) {
	now := time.Unix(1e9, 0)
	authority := [32]byte{1}
	token := meta.Access{Name: "ci", Role: "viewer", Authority: authority, Expires: now.Add(time.Second)}
	if who, err := callerOf(token, true, authority, now); err != nil || who != (api.Caller{Name: "token ci", Role: api.Viewer}) {
		t.Errorf("%+v, %v", who, err)
	}
	for _, x := range []struct {
		known     bool
		authority [32]byte
		now       time.Time
		want      string
	}{
		{false, authority, now, "does not know"},
		{true, [32]byte{2}, now, "before a node was removed"},
		{true, authority, now.Add(time.Second), "has expired"},
	} {
		if who, err := callerOf(token, x.known, x.authority, x.now); err == nil || who != (api.Caller{}) || !strings.Contains(err.Error(), x.want) {
			t.Errorf("%s: %+v, %v", x.want, who, err)
		}
	}
}
