package integration

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"petal/appliance/api"
)

// Each node of the first cluster has a second brick, in a class whose name changes. The first bricks are in the class
// default. Only they are filled by the conditions.

// modelSecondBrick is as large as the first one.
const modelSecondBrick = `[[brick]]
path = %q
class = %q
journal = "256MiB"
capacity = "512MiB"
`

func (n *modelNode) secondBrick() string { return filepath.Join(n.dir, "brick2") }

// awaitSecondBrick waits until the cluster knows the class of a new node's second brick.
func (m *modelRun) awaitSecondBrick(n *modelNode) {
	m.await("the second brick of "+n.name+" has its class", func() error {
		nodes, err := n.client().Nodes(m.t.Context())
		if slices.ContainsFunc(nodes, func(x api.Node) bool { return x.Self && len(x.Bricks) == 2 && x.Bricks[1].Class == m.secondClass }) {
			return nil
		}
		return fmt.Errorf("%+v (%v)", nodes, err)
	})
}

// shadowClasses says whether the copies and the shards of a disk are in the second class.
type shadowClasses struct{ copies, shards bool }

// with returns the classes that a copy or a conversion inherits. Only a disk with parity can be tiered.
func (c shadowClasses) with(scheme string) shadowClasses {
	if !strings.HasPrefix(scheme, "parity") {
		c.shards = c.copies
	}
	return c
}

func (m *modelRun) className(second bool) string {
	if second {
		return m.secondClass
	}
	return "default"
}

func (m *modelRun) classFlags(c shadowClasses, scheme string) []string {
	flags := []string{"--class", m.className(c.copies)}
	if strings.HasPrefix(scheme, "parity") {
		flags = append(flags, "--sealed-class", m.className(c.shards))
	}
	return flags
}

// createInClasses creates a disk, and writes half of it.
func (m *modelRun) createInClasses(scheme string, c shadowClasses) bool {
	if !m.roomForDisk() || !m.afford(m.home, modelMaxSize) {
		return false
	}
	d := m.createDisk(m.home, scheme, m.classFlags(c, scheme)...)
	d.classes = c
	m.write(d, m.between(0, 1<<20, modelBlock), 1<<20+4*modelChunk)
	return true
}

func opCreateInClass(m *modelRun) bool {
	return m.createInClasses(m.pickScheme(m.home, ""), shadowClasses{copies: true, shards: true})
}

func opCreateTiered(m *modelRun) bool {
	return m.createInClasses("parity:2+1", shadowClasses{shards: true})
}

// opSetClass moves the copies of a disk to the other class. The shards of a disk with parity may stay.
func opSetClass(m *modelRun) bool {
	d := m.pickDisk(func(d *shadowDisk) bool { return d.site == m.home && !d.copied })
	if d == nil {
		return false
	}
	c := shadowClasses{copies: !d.classes.copies, shards: m.oneIn(2)}.with(d.scheme)
	if !m.renew(d, d.scheme, append([]string{"disk", "set", d.name}, m.classFlags(c, d.scheme)...)...) {
		return false
	}
	d.classes = c
	return true
}

// opRenameClass leaves the former name in the configuration of the nodes. A restart must not bring it back.
func opRenameClass(m *modelRun) bool {
	name := m.newName("class")
	m.do(m.home, "class", "rename", m.secondClass, name)
	m.secondClass = name
	return true
}

// checkClasses compares the classes of the first cluster's bricks and disks with the shadows. No brick may have data
// of another class.
func (m *modelRun) checkClasses() {
	nodes, err := m.observer(m.home).Nodes(m.t.Context())
	m.must(err)
	for _, n := range nodes {
		for _, b := range n.Bricks {
			if want := m.className(b.Number > 0); cmp.Or(b.Class, "default") != want || b.Misplaced > 0 {
				m.fatalf("a brick of %s is %+v, want the class %s and no misplaced data", n.Name, b, want)
			}
		}
	}
	disks, err := m.observer(m.home).Disks(m.t.Context())
	m.must(err)
	for _, got := range disks {
		for _, d := range m.disks {
			copies, shards := m.className(d.classes.copies), m.className(d.classes.shards)
			if d.name == got.Name && d.becomes == "" && (cmp.Or(got.Class, "default") != copies || cmp.Or(got.SealedClass, got.Class, "default") != shards) {
				m.fatalf("disk %s has the class %q and the sealed class %q, want %s and %s", d, got.Class, got.SealedClass, copies, shards)
			}
		}
	}
}
