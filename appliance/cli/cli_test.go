package cli

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/urfave/cli/v2"

	"petal/tools/testenv"
)

func TestMain(m *testing.M) {
	testscript.Main(testenv.WithoutNode{M: m}, map[string]func(){"petal": func() { os.Exit(Main()) }, relaxedCommand: relaxed})
}

var rewrite = flag.Bool("rewrite", false, "rewrite what the scripts compare with")

func TestReorder(t *testing.T) {
	app := newApp(nil, nil, nil)
	for _, c := range []struct{ in, want, wantErr string }{
		{in: "petal", want: "petal"},
		{in: "petal disk create data --size 10G", want: "petal disk create --size 10G -- data"},
		{in: "petal disk create --size=10G data --json", want: "petal disk create --size=10G --json -- data"},
		{in: "petal disk --json list", want: "petal disk list --json"},
		{in: "petal --admin a disk show x --json", want: "petal disk show --admin a --json -- x"},
		{in: "petal --size 1 disk list", wantErr: "petal disk list: unknown flag --size"},
		{in: "petal --sise 1 disk create data", wantErr: "petal: unknown flag --sise"},
		{in: "petal disk resize data 1G --shrink", want: "petal disk resize --shrink -- data 1G"},
		{in: "petal disk resize data 1G --help", want: "petal disk resize --help"},
		{in: "petal target chap iqn --user u --secret-file --help", want: "petal target chap --user u --secret-file --help -- iqn"},
		{in: "petal disk show -- -odd", want: "petal disk show -- -odd"},
		{in: "petal disk show -odd", wantErr: "petal disk show: unknown flag -odd"},
		{in: "petal disk show data --size", wantErr: "petal disk show: unknown flag --size"},
		{in: "petal disk create data --size", wantErr: "petal disk create: flag --size needs a value"},
		{in: "petal target chap iqn --user u --secret-file -", want: "petal target chap --user u --secret-file - -- iqn"},
		{in: "petal brick --json create /b", want: "petal drive add --json -- /b"},
		{in: "petal job --json list", want: "petal status jobs --all --json"},
		{in: "petal --to s backup set d --lock=false", want: "petal backup plan set --store s --backup-lock=false -- d"},
		{in: "petal backup --lock set d --to --lock", want: "petal backup plan set --backup-lock --store --lock -- d"},
		{in: "petal link force 1.0 --node n2", want: "petal cluster link force --copy-on n2 -- 1.0"},
		{in: "petal snapshot lock d@list --for 1d", want: "petal snapshot lock --for 1d -- d@list"},
		{in: "petal lock auto list", want: "petal snapshot lock auto -- list"},
		{in: "petal disk remove create", want: "petal disk delete -- create"},
		{in: "petal target group remove g", want: "petal host group remove-initiator -- g"},
		{in: "petal backup remove d", wantErr: `petal backup: unknown command "remove"`},
		{in: "petal status --cluster top", wantErr: "petal status top: unknown flag --cluster"},
		{in: "petal disk seal d --wait", want: "petal disk seal --no-wait=false -- d"},
		{in: "petal disk seal d --wait=false", want: "petal disk seal --no-wait=true -- d"},
		{in: "petal node drain n --no-wait", want: "petal node drain --wait=false -- n"},
		{in: "petal disk list --wait", wantErr: "petal disk list: unknown flag --wait"},
		{in: "petal disk delete data --force", want: "petal disk delete --force -- data"},
		{in: "petal target acl t --add a --add b", want: "petal target acl --add a --add b -- t"},
		{in: "petal dsk", wantErr: `petal: unknown command "dsk"`},
		{in: "petal disk crate", wantErr: `petal disk: unknown command "crate"`},
		{in: "petal -h", want: "petal -h"},
	} {
		out, err := reorder(app, strings.Fields(c.in))
		if got := strings.Join(out, " "); got != c.want {
			t.Errorf("%q: %q, want %q", c.in, got, c.want)
		}
		if got := fmt.Sprint(err); c.wantErr != "" && got != c.wantErr || c.wantErr == "" && err != nil {
			t.Errorf("%q: error %q, want %q", c.in, got, c.wantErr)
		}
	}
}

// TestFlagsAfterArguments runs every command with its flags after its arguments, and checks that
// none is lost.
func TestFlagsAfterArguments(t *testing.T) {
	app := newApp(nil, nil, nil)
	var walk func(path []string, commands []*cli.Command)
	walk = func(path []string, commands []*cli.Command) {
		for _, c := range commands {
			here := append(slices.Clone(path), c.Name)
			walk(here, c.Subcommands)
			if len(c.Subcommands) > 0 {
				continue
			}
			in, want := append(slices.Clone(here), "arg"), slices.Clone(here)
			for _, f := range c.Flags {
				words := []string{"--" + f.Names()[0]}
				if _, isBool := f.(*cli.BoolFlag); !isBool {
					words = append(words, "value")
				}
				in, want = append(in, words...), append(want, words...)
			}
			want = append(want, "--", "arg")
			if got, err := reorder(app, in); err != nil || !slices.Equal(got, want) {
				t.Errorf("%q: %q, %v; want %q", in, got, err, want)
			}
		}
	}
	walk([]string{"petal"}, app.Commands)
}

// TestHelp checks that every command and every flag has a help text.
func TestHelp(t *testing.T) {
	var walk func(path string, commands []*cli.Command)
	walk = func(path string, commands []*cli.Command) {
		for _, c := range commands {
			here := path + " " + c.Name
			if c.Usage == "" {
				t.Errorf("%s has no usage text", here)
			}
			for _, f := range c.Flags {
				if d, ok := f.(cli.DocGenerationFlag); !ok || d.GetUsage() == "" {
					t.Errorf("%s --%s has no usage text", here, f.Names()[0])
				}
			}
			walk(here, c.Subcommands)
		}
	}
	walk("petal", newApp(nil, nil, nil).Commands)
}

// TestManual checks that the manual page contains everything that --help says about each command
// and flag.
func TestManual(t *testing.T) {
	var page, errs strings.Builder
	if status := Run([]string{"petal", "man"}, nil, &page, &errs); status != 0 {
		t.Fatalf("status %d: %s", status, errs.String())
	}
	var walk func(path string, commands []*cli.Command)
	walk = func(path string, commands []*cli.Command) {
		for _, c := range commands {
			here := path + " " + c.Name
			_, section, found := strings.Cut(page.String(), "\n.SS "+roff(here)+"\n")
			section, _, _ = strings.Cut(section, "\n.S")
			if found == c.Hidden {
				t.Errorf("%s: it has a section: %t; it is hidden: %t", here, found, c.Hidden)
			}
			if c.Hidden {
				continue
			}
			for line := range strings.Lines(c.Description) {
				if !strings.Contains(section, roff(strings.TrimSpace(line))) {
					t.Errorf("%s: the description lacks %q", here, line)
				}
			}
			for _, f := range c.VisibleFlags() {
				usage, _, _ := strings.Cut(f.(cli.DocGenerationFlag).GetUsage(), "`")
				if _, option, found := strings.Cut(section, `\fB`+roff("--"+f.Names()[0])+`\fP`); !found || !strings.Contains(option, roff(usage)) {
					t.Errorf("%s: --%s is not described", here, f.Names()[0])
				}
			}
			walk(here, c.Subcommands)
		}
	}
	walk("petal", newApp(nil, nil, nil).Commands)
}

// TestNoInstalledNode checks that the commands of other tests cannot reach a node that is installed on the machine.
func TestNoInstalledNode(t *testing.T) {
	testenv.PastLoss(t)
	if e := endpointFromEnv(); !strings.HasPrefix(e.admin, os.TempDir()) || e.node != "" {
		t.Errorf("commands use %+v", e)
	}
}
