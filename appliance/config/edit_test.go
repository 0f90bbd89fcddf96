package config

import (
	"errors"
	"strings"
	"testing"
)

const edited = `# The node.
[node]
dir = "/n"

[[brick]]
path = "/a" # the first
journal = "1GiB"
# Addresses:
[[portal]]
listen = "127.0.0.1:3260"
`

// TestEditBricks checks that adding and removing a brick changes nothing else in a file that
// people edit.
func TestEditBricks(t *testing.T) {
	const second = "\n[[brick]]\npath = \"/b\"\n"
	want := strings.Replace(edited, "journal = \"1GiB\"\n", "journal = \"1GiB\"\n"+second, 1)
	got, err := AddBrick("f", edited, Brick{Path: "/b"})
	if err != nil || got != want {
		t.Errorf("%v; with a brick more it is\n%s", err, got)
	}
	third, err := AddBrick("f", got, Brick{Path: `/c "x"`, Journal: 2 << 30, Capacity: 1<<40 + 4096})
	if err != nil || !strings.Contains(third, "path = \"/b\"\n\n[[brick]]\npath = \"/c \\\"x\\\"\"\njournal = \"2GiB\"\ncapacity = 1099511631872\n# Addr") {
		t.Errorf("%v; with two bricks more it is\n%s", err, third)
	}
	back, err := DropBrick("f", third, `/c "x"`)
	if err != nil || back != got {
		t.Errorf("%v; without the third it is\n%s", err, back)
	}
	windows := strings.ReplaceAll(edited, "\n", "\r\n")
	if got, err := AddBrick("f", windows, Brick{Path: "/b"}); err != nil || got != strings.ReplaceAll(want, "\n", "\r\n") {
		t.Errorf("%v; with other line ends it is\n%q", err, got)
	}
}

// TestEditDefaultBrick checks that the default brick is written out when a second one is added.
func TestEditDefaultBrick(t *testing.T) {
	got, err := AddBrick("f", "[node]\ndir = \"/n\"\n", Brick{Path: "/b"})
	if err != nil || got != "[node]\ndir = \"/n\"\n\n[[brick]]\npath = \"/n/brick\"\n\n[[brick]]\npath = \"/b\"\n" {
		t.Errorf("%v; it is\n%s", err, got)
	}
}

// TestEditRefuses checks that a file that can't be edited safely is refused.
func TestEditRefuses(t *testing.T) {
	wrong := Errors{}
	if _, err := AddBrick("f", edited, Brick{Path: "/a/b"}); !errors.As(err, &wrong) || !strings.Contains(err.Error(), "must not contain another") {
		t.Errorf("a brick in another: %v", err)
	}
	if _, err := AddBrick("f", "brick = [{path = \"/a\"}]\n", Brick{Path: "/b"}); err == nil {
		t.Error("a list in one line was edited")
	}
	if _, err := DropBrick("f", "brick = [{path = \"/a\"}, {path = \"/b\"}]\n", "/b"); err == nil {
		t.Error("a table of a list in one line was dropped")
	}
	if _, err := DropBrick("f", edited, "/x"); err == nil {
		t.Error("a brick that is not there was dropped")
	}
}
