package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"petal/tools/testenv"
)

// mentions matches the ways in which texts name commands: in backquotes, at the beginning of a
// message, and in lines of an example.
var mentions = []*regexp.Regexp{
	regexp.MustCompile("`((?:[^`\n]* -- |bin/)?petal [a-z][^`\n]*)`"),
	regexp.MustCompile(`"(petal [a-z]+(?: [a-z]+)?): `),
	regexp.MustCompile(`(?m)^(?:    |\.B )((?:[a-z]+ [a-z-]+ )?(?:bin/)?petal [a-z][^\n]*)$`),
}

// fenced matches a fenced block of a page, which is an example too.
var fenced = regexp.MustCompile("(?ms)^```.*?^```$")

func indented(block string) string { return strings.ReplaceAll(block, "\n", "\n    ") }

// quotedInHelp matches a command in the description of another, where it may continue on the next line.
var quotedInHelp = regexp.MustCompile(`"(petal\s[a-z][^"]*)"`)

// withFormerNames lists the files that may name hidden commands and flags. Any change of packaging/petal.toml makes dpkg
// interrupt the upgrade of every configured node, and offer to overwrite its configuration.
var withFormerNames = []string{"CHANGELOG.md", "docs/upgrade.md", "cluster/meta/change/events02.go", "packaging/petal.toml"}

// TestMentionedCommands checks that petal accepts every command line, with its flags, in a hint,
// a message, a help text or a document, and that the line has the names that the help shows.
func TestMentionedCommands(t *testing.T) {
	testenv.CI(t)
	testenv.NoRace(t)
	app, found := newApp(nil, nil, nil), 0
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			if err == nil && (slices.Contains([]string{".git", "bin", "testdata", "tools"}, d.Name())) {
				return fs.SkipDir
			}
			return err
		}
		if strings.HasSuffix(path, "_test.go") ||
			!slices.Contains([]string{".go", ".md", ".8", ".toml", ".example", ".service", ".conf", ".sh", ""}, filepath.Ext(path)) {
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		path = strings.TrimPrefix(path, "../../")
		for _, form := range mentions {
			for _, m := range form.FindAllStringSubmatch(fenced.ReplaceAllStringFunc(string(text), indented), -1) {
				found++
				if err := checkMention(app, m[1]); err != nil && !(errors.Is(err, errHidden) && slices.Contains(withFormerNames, path)) {
					t.Errorf("%s names `%s`: %v", path, m[1], err)
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if found < 100 {
		t.Errorf("only %d commands found: do the patterns still fit?", found)
	}
	for _, p := range top(app).all() {
		for _, m := range quotedInHelp.FindAllStringSubmatch(p.command.Description, -1) {
			if err := checkMention(app, strings.Join(strings.Fields(m[1]), " ")); err != nil {
				t.Errorf("the help of %v names %q: %v", p, m[1], err)
			}
		}
	}
	for _, line := range []string{"petal disk check data", "petal disk list --colour red", "petal brick list", "petal cluster status",
		"petal disk add d", "petal snapshot export d@s", "petal disk create d --to h", "petal disk create d --to"} {
		if checkMention(app, line) == nil {
			t.Errorf("`%s` is accepted", line)
		}
	}
}

var errHidden = errors.New("the help does not show this name")

// word matches one word of a shell command. Quoted text may contain spaces.
var word = regexp.MustCompile(`(?:"[^"]*"|[^\s"])+`)

// checkMention parses a command line like petal, without the parts that belong to a shell or a
// comment.
func checkMention(app *cli.App, line string) error {
	_, line, _ = strings.Cut(line, "petal ")
	line, _, _ = strings.Cut(strings.ReplaceAll(line, `\-`, "-"), "#")
	line, _, _ = strings.Cut(line, "`") // the end of a help text
	words := []string{"petal"}
	for _, w := range word.FindAllString(line, -1) {
		if strings.ContainsAny(w, "|&;<>()") {
			break
		}
		words = append(words, strings.Trim(w, `[],."\`))
	}
	_, err := reorder(app, words)
	if err != nil && strings.HasSuffix(err.Error(), "needs a value") { // the text is about the flag
		words = append(words, "VALUE")
		_, err = reorder(app, words)
	}
	if err != nil {
		return err
	}
	at, flags, _, _ := sortWords(app, words[1:])
	if at.typed != at.path || at.command.Hidden {
		return fmt.Errorf("%w (it runs %v %s)", errHidden, at, strings.Join(at.implied, " "))
	}
	for _, f := range flags {
		if present := renamedFlags[at.path][flagName(f)]; present != "" && strings.HasPrefix(f, "-") {
			return fmt.Errorf("%w (%s is now --%s)", errHidden, f, present)
		}
	}
	return nil
}
