package form_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/health"
	"petal/appliance/web/form"
)

func addresses(steps []form.Step) string {
	var all []string
	for _, s := range steps {
		all = append(all, strings.TrimSuffix(s.Task.Name+"?"+s.Query.Encode(), "?"))
	}
	return strings.Join(all, " ")
}

// TestFixesBecomeForms checks the form for each shape of command, and that submitting it as it is sends the fix's request.
func TestFixesBecomeForms(t *testing.T) {
	for _, c := range []struct {
		fix        api.Fix
		want, sent string
	}{
		{api.Fix{Command: "petal disk delete data --snapshots"}, "delete-disk?disk=data&snapshots=yes", "DELETE /v1/disks/data?snapshots=true"},
		{api.Fix{Command: "petal disk set data --scheme mirror3"}, "convert-disk?disk=data&scheme=mirror3", `PATCH /v1/disks/data {"scheme":"mirror3"}`},
		{api.Fix{Command: "petal disk set data --clear-loss"}, "clear-loss?disk=data", `PATCH /v1/disks/data {"clear_loss":true}`},
		{api.Fix{Command: "petal disk set data --clear-loss --force"}, "force-clear-loss?disk=data", `PATCH /v1/disks/data {"clear_loss":true,"force":true}`},
		{api.Fix{Command: "petal node drain n1 --off"}, "undrain-node?node=n1", `PUT /v1/nodes/n1/drain {"on":false}`},
		{api.Fix{Command: "petal node maintenance n1 off"}, "end-maintenance?node=n1", `PUT /v1/nodes/n1/maintenance {"on":false}`},
		{api.Fix{Command: `petal drive drain n1 '/srv/it'\''s'`}, "drain-brick?brick=%2Fsrv%2Fit%27s&node=n1", `PUT /v1/nodes/n1/bricks/1/drain {"on":true}`},
		{api.Fix{Command: "petal target offer " + target + " --at-nodes all --portal-groups all"},
			"limit-target?nodes=all&portal_groups=all&target=iqn.2026-11.petal%3At", "PATCH /v1/targets/" + target + `/limits {"nodes":[],"portal_groups":[]}`},
		{api.Fix{Command: "petal cluster link force 1.0 1.1 --copy-on n1 --accept-loss"}, "force-link?link=1.0&link=1.1&node=n1",
			`POST /v1/links/1.0/force {"accept_loss":true,"node":"n1"}` + "\n" + `POST /v1/links/1.1/force {"accept_loss":true,"node":"n1"}`},
		{api.Fix{Command: "petal cluster accept-loss n1"}, "accept-loss?nodes=n1", `POST /v1/loss {"nodes":["n1"]}`},
		{api.Fix{Command: "petal cluster accept-loss --older-copies n1"}, "accept-loss?nodes=n1&older_copies=yes",
			`POST /v1/loss {"nodes":["n1"],"older_copies":true}`},
		{api.Fix{Command: "petal cluster accept-loss --away-copies n1"}, "accept-loss?away_copies=yes&nodes=n1",
			`POST /v1/loss {"away_copies":true,"nodes":["n1"]}`},
		{api.Fix{Command: "petal cluster rebalance now"}, "rebalance-now", "POST /v1/rebalance"},
		{api.Fix{Command: "petal disk trash restore gone --as NEW"}, "restore-disk?entry=gone", "POST /v1/trash/entries/gone~1/restore {}"},
		{api.Fix{Command: "petal target acl " + target + " --add iqn.2026-11.example:b"},
			"set-acl?initiators=iqn.2026-11.example%3Ab&target=iqn.2026-11.petal%3At",
			"PUT /v1/targets/" + target + `/acl {"initiators":["web","iqn.2026-11.example:b"]}`},
		{api.Fix{Command: "petal replicate delete data && petal backup plan delete data --store s3 && petal snapshot delete data@old data@new"},
			"delete-replication?disk=data delete-backup-plan?disk=data&store=s3 delete-snapshot?snapshot=data%40old&snapshot=data%40new", ""},
		{api.Fix{Description: "do not run `petal snapshot lock dismiss data`"}, "", ""},
		{health.FixOfHint("see `petal status events`, then `petal snapshot lock dismiss data`"),
			"dismiss-alarm?disk=data", "POST /v1/disks/data/auto-lock/dismiss {}"},
		{api.Fix{Command: "petal setup --token -", Needs: api.NeedsMachine}, "add-node", `POST /v1/tokens {"seconds":3600,"uses":1}`},
		{api.Fix{Command: "petal node witness --token TOKEN --replace n2", Needs: api.NeedsMachine, Replaces: "n2"}, "replace-node?node=n2",
			`POST /v1/tokens {"seconds":3600,"uses":1}`},
		{api.Fix{Command: "petal drive remove n1 /srv/a", Node: "n1"}, "", ""},
		{api.Fix{Command: "petal cluster scrub now && systemctl restart petal"}, "", ""},
		{api.Fix{Command: "petal cluster scrub now; rm x"}, "", ""},
		{api.Fix{Command: "petal disk delete data --unknown"}, "", ""},
		{api.Fix{Command: "petal snapshot lock list"}, "", ""},
	} {
		got := addresses(catalog.Remedy(c.fix))
		if got != c.want {
			t.Errorf("%v leads to %q, want %q", c.fix, got, c.want)
		} else if r := newRecorder(); c.sent != "" {
			if _, err := r.submit(t, got, "confirm", r.open(t, got, nil).Confirm); err != nil || len(r.changes) == 0 {
				t.Errorf("%s: %v", got, err)
			} else if sent := r.sent(); sent != c.sent {
				t.Errorf("%s sends %s, want %s", got, sent, c.sent)
			}
		}
	}
}

// textOnly matches the commands in fixes that have no form.
var textOnly = regexp.MustCompile(`^petal (` + strings.Join([]string{
	// They must run on a machine.
	"setup", "node (serve|witness|config peers)", "drive (add|replace|unlock)", "cluster recover",
	// They only read.
	"status", "cluster scrub status", "backup verify", `(\w+ )+(list|show)`,
	// The code appends the flags later; TestFixesBecomeForms has the whole command.
	"cluster link force x$",
	// These are sentences.
	"rebuilds ", "has read ",
}, "|") + ")")

// TestEveryFixHasAForm reads the commands from the source of the packages that report conditions, so that it covers the
// fixes of rare conditions and of new ones.
func TestEveryFixHasAForm(t *testing.T) {
	health, _ := filepath.Glob("../../health/*.go")
	doctor, _ := filepath.Glob("../../doctor/*.go")
	found := 0
	for _, name := range slices.DeleteFunc(append(health, doctor...), func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			text := textOf(n)
			if _, isImport := n.(*ast.ImportSpec); isImport {
				return false
			}
			command := strings.TrimSuffix(strings.TrimPrefix(text, "x"), " && ")
			if !strings.HasPrefix(command, "petal ") || strings.Contains(name, "doctor") && !commandLike.MatchString(command) {
				return true
			}
			if found++; catalog.Match(command) == nil && !textOnly.MatchString(command) {
				t.Errorf("%s: no form matches `%s`", name, command)
			}
			return false
		})
	}
	if found < 50 {
		t.Errorf("found only %d commands", found)
	}
}

var (
	verb        = regexp.MustCompile(`%(\[\d\])?[a-z]`)
	commandLike = regexp.MustCompile(`^petal \w+( [\w-]+ .*x|$)`)
)

// textOf returns the text that an expression builds from literals, with x for each other part.
func textOf(n ast.Node) string {
	switch n := n.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(n.Value)
		return verb.ReplaceAllString(text, "x")
	case *ast.BinaryExpr:
		return textOf(n.X) + textOf(n.Y)
	case *ast.CallExpr:
		if f, ok := n.Fun.(*ast.SelectorExpr); ok && f.Sel.Name == "Sprintf" {
			return textOf(n.Args[0])
		}
	}
	return "x"
}

// FuzzMatch checks that no line makes Match panic, and that a name survives the quoting of a command.
func FuzzMatch(f *testing.F) {
	f.Add(`it's "a" $name && more`)
	f.Add("petal disk set --scheme")
	f.Fuzz(func(t *testing.T, text string) {
		catalog.Match(text)
		if text != strings.TrimSpace(text) || text == strings.ToUpper(text) || text[0] == '-' || len(text) > 500 ||
			strings.Contains(text, "petal-") || text != strings.ToValidUTF8(text, "") {
			return
		}
		line := newRecorder().open(t, "create-target", map[string][]string{"name": {text}}).Commands()[0]
		if steps := catalog.Match(line); len(steps) != 1 || steps[0].Query.Get("name") != text {
			t.Errorf("%s leads to %s", line, addresses(steps))
		}
	})
}
