package appliance

import (
	"go/ast"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"petal/appliance/config"
	"petal/appliance/offline"
	"petal/tools/testenv"
)

const protocolPage = "docs/internals/protocol.md"

var (
	pageLink  = regexp.MustCompile(`\]\(([^)\s#:]*)(#[^)\s]*)?\)`)
	heading   = regexp.MustCompile(`(?m)^#+ (.*)$`)
	citedPage = regexp.MustCompile(`\bdocs/[a-z/]+\.md\b`)
	citedRule = regexp.MustCompile(`\b(R([1-9]|1[0-4])|M([1-9]|1[0-7]))\b`)
	ruleThere = regexp.MustCompile(`(?m)(?:^### (R\d+) )|(?:\| (M\d+) )`)
	citedTest = regexp.MustCompile(`\bTest[A-Z]\w+\b`)
)

// pages returns the Markdown files, keyed by their paths from the root.
func pages(t *testing.T) map[string]string {
	t.Helper()
	found := map[string]string{}
	for _, pattern := range []string{"../*.md", "../docs/*.md", "../docs/internals/*.md"} {
		names, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			found[strings.TrimPrefix(filepath.ToSlash(name), "../")] = string(readFile(t, name))
		}
	}
	return found
}

// anchors returns the link targets of a page's headings.
func anchors(page string) map[string]bool {
	names := map[string]bool{"": true}
	for _, h := range heading.FindAllStringSubmatch(page, -1) {
		name := strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case r == '-' || r == '_' || r >= '0' && r <= '9' || r >= 'a' && r <= 'z':
				return r
			}
			return -1
		}, strings.ToLower(h[1]))
		names["#"+name] = true
	}
	return names
}

// TestTidyDocs checks that the links in the manual work, and that the tests it names exist.
func TestTidyDocs(t *testing.T) {
	testenv.NoRace(t)
	tests := map[string]bool{}
	for _, s := range sources(t) {
		for _, d := range s.file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && s.test {
				tests[f.Name.Name] = true
			}
		}
	}
	all := pages(t)
	for path, text := range all {
		for _, link := range pageLink.FindAllStringSubmatch(text, -1) {
			to := path
			if link[1] != "" {
				to = filepath.ToSlash(filepath.Join(filepath.Dir(path), link[1]))
			}
			if _, err := os.Stat(filepath.Join("..", to)); err != nil {
				t.Errorf("%s links to %s, which does not exist", path, to)
			} else if page, ok := all[to]; ok && !anchors(page)[link[2]] {
				t.Errorf("%s links to %s%s, and no heading there has that name", path, to, link[2])
			}
		}
		for _, name := range citedTest.FindAllString(text, -1) {
			if !tests[name] {
				t.Errorf("%s names %s, but no test has that name", path, name)
			}
		}
	}
}

// TestTidyCitations checks that the pages and rules which the code cites exist, and that each package which
// cites a rule names the page that defines it.
func TestTidyCitations(t *testing.T) {
	testenv.NoRace(t)
	all := pages(t)
	rules := map[string]bool{}
	for _, m := range ruleThere.FindAllStringSubmatch(all[protocolPage], -1) {
		rules[m[1]+m[2]] = true
	}
	cites, names := map[string]string{}, map[string]bool{}
	for _, s := range sources(t) {
		for _, c := range s.file.Comments {
			for _, page := range citedPage.FindAllString(c.Text(), -1) {
				names[s.pkg()] = names[s.pkg()] || page == protocolPage
				if all[page] == "" {
					t.Errorf("%s cites %s, which does not exist", s.path, page)
				}
			}
			for _, rule := range citedRule.FindAllString(c.Text(), -1) {
				cites[s.pkg()] = s.path
				if !rules[rule] {
					t.Errorf("%s cites %s, which is not in %s", s.path, rule, protocolPage)
				}
			}
		}
	}
	for pkg, path := range cites {
		if !names[pkg] {
			t.Errorf("%s cites rules, and no comment of package %s says that they are in %s", path, pkg, protocolPage)
		}
	}
}

var (
	keyTable = regexp.MustCompile(`(?m)^(?:## )?(\[+[a-z]+\]+)$`)
	keyRow   = regexp.MustCompile("(?m)^\\| `([a-z_]+)` \\| (?:`([^`]+)`|[^|`]*) \\| (reload|start) \\|")
	keyLine  = regexp.MustCompile(`(?m)^([a-z_]+) = `)
)

// TestTidyConfiguration checks that the manual lists every key of petal.toml with its default, and whether a
// change needs a reload or a restart.
func TestTidyConfiguration(t *testing.T) {
	testenv.NoRace(t)
	page := pages(t)["docs/configuration.md"]
	tables := func(text string) map[string]string {
		found, at := map[string]string{}, keyTable.FindAllStringSubmatchIndex(text, -1)
		for i, m := range at {
			end := len(text)
			if i+1 < len(at) {
				end = at[i+1][0]
			}
			found[text[m[2]:m[3]]] = text[m[1]:end]
		}
		return found
	}
	defaults, shown := "", tables(page)
	for table, text := range tables(config.Uncommented()) {
		var want, got []string
		for _, m := range keyLine.FindAllStringSubmatch(text, -1) {
			want = append(want, m[1])
		}
		defaults += table + "\n"
		for _, m := range keyRow.FindAllStringSubmatch(shown[table], -1) {
			got = append(got, m[1])
			if m[2] != "" {
				defaults += m[1] + " = " + m[2] + "\n"
			}
			key := strings.Trim(table, "[]") + "." + m[1]
			if counts := map[bool]string{true: "start", false: "reload"}[needsRestart(key) || table == "[[brick]]"]; m[3] != counts {
				t.Errorf("a change of %s takes effect after a %s, not a %s", key, counts, m[3])
			}
		}
		if !slices.Equal(want, got) {
			t.Errorf("%s has the keys %v, and the page %v", table, want, got)
		}
	}
	said, err := config.Parse("the page", defaults)
	if err != nil {
		t.Fatal(err)
	}
	plain, err := config.Parse("nothing", "")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []*config.Config{said, plain} {
		if err := offline.CheckConfig(c, ""); err != nil {
			t.Fatal(err)
		}
	}
	if differ := config.Changes(said, plain); len(differ) > 0 {
		t.Errorf("the page has other defaults than petal for %v", differ)
	}
}
