package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Class names a kind of drive, such as "ssd" or "hdd". The planner places a copy or a shard only on a brick of the
// class that its GMap asks for. The zero value is the class of bricks that have not been given one, and is called
// "default". It is a class like any other.
type Class string

// MaxClassName is the maximum length of the name of a class, in bytes.
const MaxClassName = 32

const defaultClassName = "default"

// ParseClass returns the class with the given name. It ignores case and surrounding space.
func ParseClass(name string) (Class, error) {
	word := strings.TrimSpace(name)
	invalid := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '_'
	}
	if word == "" || len(word) > MaxClassName || word[0] == '-' || strings.ContainsFunc(word, invalid) {
		return "", fmt.Errorf("%.64q is not the name of a class: write a word such as ssd or hdd, of at most %d letters, digits, - and _",
			name, MaxClassName)
	}
	if word = strings.ToLower(word); word == defaultClassName {
		return "", nil
	}
	return Class(word), nil
}

// String returns the name of the class, which is never empty.
func (c Class) String() string { return cmp.Or(string(c), defaultClassName) }

// HardDisks reports whether the name of the class begins with "hdd". Petal then assumes that its drives seek slowly.
// Nodes ask the cluster state instead, which also knows the classes that have been renamed.
func (c Class) HardDisks() bool { return strings.HasPrefix(string(c), "hdd") }

// Classes says on which bricks a GMap keeps its data. Without parity, both fields are equal.
type Classes struct {
	Copies Class
	Shards Class // of sealed data
}

// OneClass returns the Classes that keep all data in class c.
func OneClass(c Class) Classes { return Classes{c, c} }

// Tiered reports whether sealing moves data to another class.
func (c Classes) Tiered() bool { return c.Copies != c.Shards }

// Uses reports whether copies or shards belong in the given class.
func (c Classes) Uses(class Class) bool { return c.Copies == class || c.Shards == class }

// planEachClass calls plan once for each class of the links, with the rooms and the links of that class. It returns
// the results in the order of the links.
func planEachClass[L any](rooms []Room, links []L, classOf func(L) Class, plan func([]Room, []L) [][]Brick) [][]Brick {
	byClass := map[Class][]int{}
	for i, l := range links {
		byClass[classOf(l)] = append(byClass[classOf(l)], i)
	}
	out := make([][]Brick, len(links))
	for class, indexes := range byClass {
		part := make([]L, len(indexes))
		for i, at := range indexes {
			part[i] = links[at]
		}
		for i, bricks := range plan(slices.DeleteFunc(slices.Clone(rooms), func(r Room) bool { return r.Class != class }), part) {
			out[indexes[i]] = bricks
		}
	}
	return out
}
