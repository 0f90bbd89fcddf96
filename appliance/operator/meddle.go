package operator

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"petal/appliance/api"
)

// Meddling describes what an administrator does between a loss and its repair. Petal may refuse each command. If it
// accepts one, the repair must still restore every block that it could have restored before.
type Meddling struct {
	Trash     bool // the trash is on
	Commands  int  // how many moves are made; all are different unless there are more than the table has
	Churn     int  // how many snapshots of one disk come and go
	Transfers []Transfer
}

// With these limits, reading everything at the end of a run remains cheap.
const maxDisks, maxSnapshots = 5, 8

// meddler makes the moves of a Meddling, and keeps the images of its run up to date.
type meddler struct {
	*run
	rng     *rand.Rand
	deck    []move // the moves that are still to be made
	trashed []trashed
	names   int // given so far

	givenUp        []string // the nodes of the latest absence
	absenceFollows bool
}

// trashed is an entry of the trash, with the images that it must hold.
type trashed struct {
	entry     string
	disk      *image
	snapshots []*image
}

func newMeddler(r *run) *meddler {
	m := &meddler{run: r, rng: rand.New(rand.NewPCG(r.plan.Seed, 3))}
	plan := r.plan.Meddling
	r.meddled = true
	for len(m.deck) < plan.Commands {
		for _, i := range m.rng.Perm(len(moves)) {
			m.deck = append(m.deck, moves[i])
		}
	}
	m.deck = m.deck[:plan.Commands]
	insert := func(x move) { m.deck = slices.Insert(m.deck, m.rng.IntN(len(m.deck)+1), x) }
	if plan.Churn > 0 {
		insert(move{"snapshots come and go", (*meddler).churn})
	}
	for _, x := range plan.Transfers {
		insert(move{"repeat a transfer", func(*meddler, *image) error { return x.Finish() }})
	}
	if len(plan.Transfers) > 0 {
		m.deck = slices.Insert(m.deck, m.rng.IntN(2), move{"clear the loss of temporary disks", (*meddler).clearTemporary})
	}
	return m
}

// prepare does what must precede the moves.
func (m *meddler) prepare() error {
	if m.plan.Meddling.Trash {
		if _, err := m.try("disk trash set --keep 24h"); err != nil {
			return err
		}
	}
	for _, x := range m.plan.Meddling.Transfers {
		if err := x.Begin(); err != nil {
			return err
		}
	}
	return nil
}

// play makes the next n moves. Most of them concern the second disk of the plan, which has the weaker scheme, or a disk
// that was made from it.
func (m *meddler) play(n int) error {
	resume, err := m.pauseHosts()
	defer resume()
	for ; n > 0 && err == nil; n-- {
		next := m.deck[0]
		m.deck = m.deck[1:]
		d := pick(m.rng, m.load.disks...)
		if d == m.load.disks[0] {
			d = pick(m.rng, m.load.disks...)
		}
		m.operator.Logf("move: %s, with disk %s", next.name, d.name)
		err = next.make(m, d)
		m.Sleep(pick(m.rng, 0, 0, m.operator.Poll, m.operator.Safe))
	}
	return err
}

// finish takes everything out of the trash, so that the run reads it.
func (m *meddler) finish() error {
	resume, err := m.pauseHosts()
	defer resume()
	for len(m.trashed) > 0 && err == nil {
		err = m.restoreFromTrash(nil)
	}
	return err
}

// Exit statuses of petal that a move can expect.
const refused, damaged = 5, 6

// try runs a command that petal may refuse, and reports whether it was carried out.
func (m *meddler) try(format string, args ...any) (done bool, _ error) {
	line := fmt.Sprintf(format, args...)
	result, err := m.petal(line)
	m.log("petal "+line, result)
	if result.Status == refused || result.Status == damaged {
		return result.Status == damaged, nil
	}
	return err == nil, err
}

// attempt runs a command that changes no contents, so that only its validity matters.
func (m *meddler) attempt(format string, args ...any) error {
	_, err := m.once("petal " + fmt.Sprintf(format, args...))
	return err
}

// once runs a command on a node that serves, and returns its exit status. It fails only if the command is not valid.
func (m *meddler) once(line string) (status int, _ error) {
	result := m.Run(m.operator.look(false).via, strings.Fields(line)...)
	m.log(line, result)
	if result.Status == Misuse {
		return Misuse, fmt.Errorf("%s is not a valid command: %s", line, result.Err)
	}
	return result.Status, nil
}

func (m *meddler) log(line string, result Result) {
	if result.Status != 0 {
		line += fmt.Sprintf(": status %d %s", result.Status, strings.TrimSpace(result.Err))
	}
	m.operator.Logf("    %s", line)
}

// ask decodes the answer to a command.
func (m *meddler) ask(line string, answer any) error {
	result, err := m.petal(line + " --json")
	return cmp.Or(err, json.Unmarshal([]byte(result.Out), answer))
}

func (m *meddler) newName(prefix string) string {
	m.names++
	return fmt.Sprint(prefix, m.names)
}

func (m *meddler) pickNode() string { return pick(m.rng, m.Nodes()...) }

// present returns the nodes that are up.
func (m *meddler) present() []string {
	return slices.Compact(slices.Sorted(slices.Values(m.operator.look(false).answering)))
}

func (m *meddler) snapshotsOf(d *image) []*image {
	return slices.DeleteFunc(slices.Clone(m.snapshots), func(x *image) bool { return !strings.HasPrefix(x.name, d.name+"@") })
}

// pickSnapshot returns a snapshot of a disk. It takes one if there is none, and returns nil if that is refused.
func (m *meddler) pickSnapshot(d *image) (*image, error) {
	if all := m.snapshotsOf(d); len(all) > 0 {
		return pick(m.rng, all...), nil
	}
	return m.takeSnapshot(d)
}

func (m *meddler) takeSnapshot(d *image) (*image, error) {
	name := m.newName("s")
	if done, err := m.try("snapshot create %s --name %s", d.name, name); !done {
		return nil, err
	}
	x := d.copyAs(d.name + "@" + name)
	m.snapshots = append(m.snapshots, x)
	return x, nil
}

func (m *meddler) dropSnapshot(x *image) error {
	done, err := m.try("snapshot delete %s", x.name)
	if done {
		m.snapshots = slices.DeleteFunc(m.snapshots, func(other *image) bool { return other == x })
	}
	return err
}

// rename gives a disk and its snapshots a new name, and a target of that name, under which hosts look for it.
func (m *meddler) rename(d *image, snapshots []*image, name string) error {
	for _, x := range snapshots {
		x.name = name + strings.TrimPrefix(x.name, d.name)
	}
	d.name = name
	if _, err := m.try("target create %s%s", iqnBase, name); err != nil {
		return err
	}
	_, err := m.try("target map %s%s %[2]s --open", iqnBase, name)
	return err
}

const iqnBase = "iqn.2026-11.petal:"

func (m *meddler) addDisk(d *image) {
	m.load.locked(func() { m.load.disks = append(m.load.disks, d) })
}

// noteTrashed records the entry of the trash that the last command has made for a disk, if the trash is on.
func (m *meddler) noteTrashed(d *image, snapshots []*image) error {
	var entries []api.TrashEntry
	if err := m.ask("disk trash list", &entries); err != nil {
		return err
	}
	for _, e := range entries {
		known := slices.ContainsFunc(m.trashed, func(x trashed) bool { return x.entry == e.Name })
		if e.Disk == d.name && !known {
			m.trashed = append(m.trashed, trashed{e.Name, d, snapshots})
			return nil
		}
	}
	if m.plan.Meddling.Trash {
		return fmt.Errorf("the trash has no new entry of disk %s: %+v", d.name, entries)
	}
	return nil
}
