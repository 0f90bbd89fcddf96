package appliance

import (
	"go/ast"
	"maps"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"petal/tools/testenv"
)

// receiver returns the name of the type that a method belongs to, or "" for a function.
func receiver(d *ast.FuncDecl) (name string) {
	if d.Recv != nil {
		ast.Inspect(d.Recv.List[0].Type, func(n ast.Node) bool {
			if id, ok := n.(*ast.Ident); ok && name == "" { // later identifiers are type parameters
				name = id.Name
			}
			return true
		})
	}
	return name
}

// timerUsers lists the functions in cluster and cluster/snapshot that may set timers, each with the reason why
// it is not a job.
var timerUsers = map[string]string{
	"base.later":                      "defers a call without a delay",
	"base.retry":                      "start: waits for a majority",
	"Node.greetPeers":                 "start: limits the wait for other nodes",
	"base.awaitDrives":                "start: limits the wait for the bricks",
	"brickList.awaitUnlessHanging":    "stop: limits the wait for the bricks",
	"brickList.watch":                 "probes the drives, also while the node has no lease",
	"openingBrick.openAndRecordStart": "start: logs a slow brick",
	"openingBrick.reopenLater":        "start: waits for the drive of a brick that could not be opened",
	"registerBricks":                  "start: waits for old leases before a journal is given up",
	"Node.destage":                    "start: replaces the brick's goroutine in a Manual node",
	"Trust.renew":                     "start: the certificate must be valid before the node connects",
	"askToJoin":                       "start: runs before there is a node",
	"lastLease.record":                "lease: records the time of the last lease",
	"Node.handOver":                   "lease: limits the wait for the takeover",
	"Node.closeRemoved":               "a single grace period before a removed brick is closed",
	"Sessions.AwaitSettled":           "a bounded wait within an admin request",
	"Trust.awaitAuthority":            "a bounded wait within an admin request",
}

// TestTimers checks that the node's background work runs in package job, which reports its failures and
// progress, and not on separate timers.
func TestTimers(t *testing.T) {
	testenv.NoRace(t)
	timerCalls := []string{"time.After", "time.NewTicker", "time.NewTimer", "time.Sleep", "time.Tick"}
	unused := maps.Clone(timerUsers)
	for _, s := range sources(t) {
		if s.test || s.pkg() != "cluster" && s.pkg() != "cluster/snapshot" {
			continue
		}
		for _, d := range s.file.Decls {
			name := ""
			if f, ok := d.(*ast.FuncDecl); ok && f.Recv != nil {
				name = receiver(f) + "." + f.Name.Name
			} else if ok {
				name = f.Name.Name
			}
			ast.Inspect(d, func(n ast.Node) bool {
				call, ok := n.(*ast.CallExpr)
				if !ok {
					return true
				}
				method, _ := call.Fun.(*ast.SelectorExpr)
				if slices.Contains(timerCalls, callee(call)) || method != nil && method.Sel.Name == "AfterFunc" && callee(call) != "context.AfterFunc" {
					delete(unused, name)
					if timerUsers[name] == "" {
						t.Errorf("%s: %s sets a timer: make the work a job (see package cluster/job)", fset.Position(call.Pos()), name)
					}
				}
				return true
			})
		}
	}
	for name := range unused {
		t.Errorf("%s sets no timer: remove it from timerUsers", name)
	}
}

// The widths that no line of Go may exceed. A tab counts as four columns.
const (
	maxColumns    = 160
	maxTagColumns = 200 // for a field with a JSON tag, which cannot be broken
)

// TestLineLengths checks that code can be read without scrolling sideways.
func TestLineLengths(t *testing.T) {
	testenv.NoRace(t)
	for _, s := range sources(t) {
		for i, line := range strings.Split(string(s.text), "\n") {
			limit := maxColumns
			if strings.Contains(line, "`json:") {
				limit = maxTagColumns
			}
			if width := utf8.RuneCountInString(line) + 3*strings.Count(line, "\t"); width > limit {
				t.Errorf("%s:%d has %d columns, and the limit is %d: break the line, or name an intermediate value", s.path, i+1, width, limit)
			}
		}
	}
}
