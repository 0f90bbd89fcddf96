package config

import (
	"fmt"
	"slices"
	"strings"
)

// AddBrick returns the text of a petal.toml with an additional [[brick]] after the others. The
// rest of the text stays unchanged. If the brick conflicts with other settings, the error is an
// [Errors].
func AddBrick(name, text string, b Brick) (string, error) {
	now, err := Parse(name, text)
	if err != nil {
		return "", err
	}
	lines, eol := textLines(text)
	from, to := lastTable(lines, "brick")
	add := BrickLines(b)
	if from < 0 { // the default brick applies only while the file has no [[brick]], so write it out too
		add, to = append(BrickLines(Brick{Path: now.Bricks[0].Path}), append([]string{""}, add...)...), len(lines)
	}
	if to > 0 && lines[to-1] != "" {
		add = slices.Insert(add, 0, "")
	}
	next := strings.Join(slices.Insert(lines, to, add...), eol) + eol
	conf, err := Parse(name, next)
	if err != nil {
		return "", err
	}
	want := b
	if want.Journal == 0 {
		want.Journal = DefaultJournal
	}
	if !slices.Equal(conf.Bricks, append(slices.Clone(now.Bricks), want)) {
		return "", errByHand
	}
	return next, nil
}

// DropBrick returns the text of a petal.toml without the [[brick]] of that path. The rest of the
// text stays unchanged.
func DropBrick(name, text, path string) (string, error) {
	now, err := Parse(name, text)
	if err != nil {
		return "", err
	}
	at := slices.IndexFunc(now.Bricks, func(b Brick) bool { return b.Path == path })
	lines, eol := textLines(text)
	from, to := tableAt(lines, now.Source.Lines[fmt.Sprintf("brick[%d]", at)]-1)
	if at < 0 || from < 0 {
		return "", errByHand
	}
	if from > 0 && lines[from-1] == "" { // the empty line separated this table from the one before
		from--
	}
	next := strings.Join(slices.Delete(lines, from, to), eol) + eol
	conf, err := Parse(name, next)
	if err != nil || !slices.Equal(conf.Bricks, slices.Delete(now.Bricks, at, at+1)) {
		return "", errByHand
	}
	return next, nil
}

// errByHand means that the file has an unusual form that these functions can't edit.
var errByHand = bad("edit it by hand", "petal cannot safely edit this file, because its [[brick]] tables use an unusual syntax")

// BrickLines returns the lines that describe a brick in petal.toml.
func BrickLines(b Brick) []string {
	lines := []string{"[[brick]]", fmt.Sprintf("path = %q", b.Path)}
	if b.Journal != 0 {
		lines = append(lines, "journal = "+sizeValue(b.Journal))
	}
	if b.JournalPath != "" {
		lines = append(lines, fmt.Sprintf("journal_path = %q", b.JournalPath))
	}
	if b.Class != "" {
		lines = append(lines, fmt.Sprintf("class = %q", b.Class))
	}
	if b.Capacity != 0 {
		lines = append(lines, "capacity = "+sizeValue(b.Capacity))
	}
	return lines
}

// sizeValue returns a size as a TOML value. The value has a unit if FormatSize can express it exactly.
func sizeValue(bytes int64) string {
	text := FormatSize(uint64(bytes))
	if parsed, err := ParseSize(text); err == nil && parsed == uint64(bytes) {
		return fmt.Sprintf("%q", text)
	}
	return fmt.Sprint(bytes)
}

// textLines splits text into lines and returns the line ending that it uses.
func textLines(text string) (lines []string, eol string) {
	eol = "\n"
	if strings.Contains(text, "\r\n") {
		eol = "\r\n"
	}
	return strings.Split(strings.TrimSuffix(text, eol), eol), eol
}

// lastTable returns the line range of the last [[name]] table. from is negative if there is none.
func lastTable(lines []string, name string) (from, to int) {
	for i := len(lines) - 1; i >= 0; i-- {
		if m := arrayLine.FindStringSubmatch(lines[i]); m != nil && m[1] == name {
			return tableAt(lines, i)
		}
	}
	return -1, 0
}

// tableAt returns the line range of the table that begins at the given line. The range ends with the table's
// last key; comments and empty lines after that key belong to the next table.
func tableAt(lines []string, from int) (int, int) {
	if from < 0 {
		return -1, 0
	}
	to := from + 1
	for i := to; i < len(lines) && !tableLine.MatchString(lines[i]) && !arrayLine.MatchString(lines[i]); i++ {
		if keyLine.MatchString(lines[i]) {
			to = i + 1
		}
	}
	return from, to
}
