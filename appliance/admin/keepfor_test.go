package admin

import (
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/health"
)

// TestShorterKeepForAlerts checks that only a shorter time raises protection-reduced.
func TestShorterKeepForAlerts(t *testing.T) {
	const day = 24 * 60 * 60
	a, must := loneService(t), succeeds(t)
	must(a.api.CreateAccess(t.Context(), api.NewAccess{Name: "site", Role: api.Replica, AccessLimits: api.AccessLimits{KeepFor: 7 * day}}))
	for _, x := range []struct {
		days uint64
		want string // empty for no alert
	}{{9, ""}, {9, ""}, {2, "token site releases from now on stay for 2d instead of 9d"}} {
		seen := health.LastEvent(a.node.State())
		must(a.api.ChangeAccess(t.Context(), "site", api.AccessChange{KeepFor: new(x.days * day)}))
		alerts := slices.DeleteFunc(health.Events(a.node.State(), seen), func(e api.Event) bool {
			return !e.Attention || e.Condition != string(health.ProtectionReduced)
		})
		if x.want == "" && len(alerts) > 0 || x.want != "" && (len(alerts) != 1 || !strings.Contains(alerts[0].Text, x.want)) {
			t.Errorf("%d days: the alerts are %v, want %q", x.days, alerts, x.want)
		}
	}
}
