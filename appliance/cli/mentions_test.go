package cli

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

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

// TestMentionedCommands checks that petal accepts every command line, with its flags, in a hint,
// a message, a help text or a document.
func TestMentionedCommands(t *testing.T) {
	testenv.NoRace(t)
	found := 0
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
		for _, form := range mentions {
			for _, m := range form.FindAllStringSubmatch(fenced.ReplaceAllStringFunc(string(text), indented), -1) {
				found++
				if err := parseMention(m[1]); err != nil {
					t.Errorf("%s names `%s`: %v", strings.TrimPrefix(path, "../../"), m[1], err)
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
	if parseMention("petal disk check data") == nil || parseMention("petal disk list --colour red") == nil {
		t.Error("an invalid command is accepted")
	}
}

// word matches one word of a shell command. Quoted text may contain spaces.
var word = regexp.MustCompile(`(?:"[^"]*"|[^\s"])+`)

// parseMention parses a command line like petal, without the parts that belong to a shell or a
// comment.
func parseMention(line string) error {
	_, line, _ = strings.Cut(line, "petal ")
	line, _, _ = strings.Cut(strings.ReplaceAll(line, `\-`, "-"), "#")
	words := []string{"petal"}
	for _, w := range word.FindAllString(line, -1) {
		if strings.ContainsAny(w, "|&;<>()") {
			break
		}
		words = append(words, strings.Trim(w, `[],."\`))
	}
	if len(words) > 1 && words[1] == "help" {
		words = slices.Delete(words, 1, 2)
	}
	_, err := reorder(newApp(nil, nil, nil), words)
	if err != nil && strings.HasSuffix(err.Error(), "needs a value") {
		return nil // the text is about the flag
	}
	return err
}
