package operator

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"petal/appliance/admin"
	"petal/appliance/api/server"
	"petal/tools/testenv"
)

// withoutMove matches the paths of the changing routes that need no move, by the reason.
var withoutMove = map[string]*regexp.Regexp{
	"they concern people, hosts and messages": regexp.MustCompile(
		`^/v1/(access|users|oidc|login-links|tokens|notify|hosts|groups|targets|sessions|discovery|saved-access|cluster|doctor|debug)\b|/share$`),
	"they only make petal refuse more, or work more slowly":    regexp.MustCompile(`lock|^/v1/(throttle|classes)\b`),
	"they take, read and delete snapshots, as a schedule does": regexp.MustCompile(`^/v1/(backup-|replications|policies|takeover|yield)`),
	"a Transfer uses them, on real processes":                  regexp.MustCompile(`/contents$|^/v1/restores`),
	"the operator uses them to repair failures":                regexp.MustCompile(`^/v1/(reload|bricks/replace)$|/(force|ended)$`),
}

// TestMovesCoverTheAPI checks that the moves use every changing route that could harm the repair of a loss.
func TestMovesCoverTheAPI(t *testing.T) {
	testenv.Long(t)
	var world *simWorld
	p := NewLossPlan(1, Kinds)
	p.Nodes, p.Bricks, p.Absences = 4, 2, [][]string{{"n2"}}
	p.Meddling = &Meddling{Trash: true, Commands: 2 * len(moves)}
	p.Scenario = func(s *Script, w World) {
		world = w.(*simWorld)
		s.Petal("cluster scrub set --every 14d")
		s.Petal("cluster rebalance on")
		s.Petal("disk trash empty --all --yes")
	}
	if r := simulate(t, p, nil); r.Error != "" {
		t.Fatalf("%s\n%s", strings.Join(r.Log, "\n"), r.Error)
	}
	parameter := regexp.MustCompile(`{\w+}`)
	for _, route := range server.Operations(new(admin.Service)) {
		request := regexp.MustCompile("^" + route.Method + " " + parameter.ReplaceAllString(route.Path, "[^/]+") + "$")
		covered := route.Method == http.MethodGet
		for used := range world.used {
			covered = covered || request.MatchString(used)
		}
		for _, exempt := range withoutMove {
			covered = covered || exempt.MatchString(route.Path)
		}
		if !covered {
			t.Errorf("no move has used %s %s; add one to moves, or a reason to withoutMove", route.Method, route.Path)
		}
	}
}
