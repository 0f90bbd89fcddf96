package operator

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petal/appliance/api"
)

// move is one thing that an administrator or a host does with a disk.
type move struct {
	name string
	make func(*meddler, *image) error
}

// moves has a row for each changing command that can affect where the data of a disk lies, or which data it has.
// TestMovesCoverTheAPI checks that none is missing.
var moves = []move{
	{"write", (*meddler).writeSome},
	{"read", (*meddler).readWhole},
	{"create a snapshot", (*meddler).createSnapshot},
	{"delete a snapshot", (*meddler).deleteSnapshot},
	{"clone", (*meddler).clone},
	{"roll back", (*meddler).rollBack},
	{"copy", (*meddler).copyDisk},
	{"rename", (*meddler).renameDisk},
	{"shrink and grow", (*meddler).shrinkAndGrow},
	{"delete", (*meddler).deleteDisk},
	{"restore from the trash", (*meddler).restoreFromTrash},
	{"empty the trash", (*meddler).emptyTrash},
	{"change the scheme", func(m *meddler, d *image) error {
		return m.attempt("disk set %s --no-wait --scheme %s", d.name, m.pickScheme())
	}},
	{"change the home", func(m *meddler, d *image) error {
		return m.attempt("disk set %s --no-wait --home %s", d.name, pick(m.rng, m.pickNode(), api.NoHome))
	}},
	{"flatten", func(m *meddler, d *image) error { return m.attempt("disk flatten %s --no-wait", d.name) }},
	{"seal", func(m *meddler, d *image) error { return m.attempt("disk seal %s --no-wait", d.name) }},
	{"protect for a while", func(m *meddler, d *image) error {
		if done, err := m.try("disk set %s --read-only yes", d.name); !done {
			return err
		}
		m.Sleep(m.operator.Safe)
		_, err := m.petal("disk set " + d.name + " --read-only no")
		return err
	}},
	{"scrub", func(m *meddler, _ *image) error { return m.attempt("cluster scrub now") }},
	{"rebalance", func(m *meddler, _ *image) error { return m.attempt("cluster rebalance now") }},
	{"drain a node for a while", func(m *meddler, _ *image) error {
		return m.forAWhile("node drain "+m.pickNode(), "", "--off")
	}},
	{"drain a drive for a while", func(m *meddler, _ *image) error {
		return m.forAWhile(fmt.Sprint("drive drain ", m.pickNode(), " ", m.rng.IntN(m.plan.Bricks)), "", "--off")
	}},
	{"maintain a node", func(m *meddler, _ *image) error {
		return m.forAWhile("node maintenance --no-wait "+m.pickNode(), "on", "off")
	}},
	{"change the class of a drive for a while", func(m *meddler, _ *image) error {
		return m.forAWhile(fmt.Sprint("drive set ", m.pickNode(), " ", m.rng.IntN(m.plan.Bricks), " --class"), "other", "default")
	}},
	{"schedule snapshots for a while", func(m *meddler, d *image) error {
		if done, err := m.try("snapshot schedule set often %s --every 1m --keep-last 1", d.name); !done {
			return err
		}
		m.Sleep(m.operator.Lossy)
		_, err := m.try("snapshot schedule delete often")
		return err
	}},
	{"remove a drive", (*meddler).removeDrive},
	{"remove a node", (*meddler).removeNode},
	{"give the same nodes up again", (*meddler).giveUpAgain},
	{"repair one disk", (*meddler).repairDisk},
	{"restart a node", func(m *meddler, _ *image) error {
		_, err := m.once("systemctl restart petal")
		return err
	}},
}

func (m *meddler) pickScheme() string { return pick(m.rng, "stripe", "mirror", "mirror", "parity:2+1") }

// forAWhile runs a command with one last word, and later with another that undoes it.
func (m *meddler) forAWhile(command, on, off string) error {
	if done, err := m.try("%s %s", command, on); !done {
		return err
	}
	m.Sleep(m.operator.Lossy)
	_, err := m.try("%s %s", command, off)
	return err
}

// giveUpAgain repeats the command that has given nodes up. It must not cost their data, even if they have returned.
func (m *meddler) giveUpAgain(*image) error {
	if len(m.givenUp) == 0 {
		return nil
	}
	return m.attempt("cluster accept-loss --yes %s", strings.Join(m.givenUp, " "))
}

// repairDisk fills the lost blocks of one disk while the others keep theirs. With a node absent, verifyDisk would give its data up.
func (m *meddler) repairDisk(d *image) error {
	if len(m.givenUp) == 0 || len(m.present()) < len(m.Nodes()) {
		return nil
	}
	return m.verifyDisk(d)
}

// removeDrive drains and removes a drive of a node that is up. For an absent node, that would give its data up.
func (m *meddler) removeDrive(*image) error {
	node := pick(m.rng, m.present()...)
	_, err := m.drainAndRemove("drive", fmt.Sprint(node, " ", m.rng.IntN(m.plan.Bricks)))
	return err
}

func (m *meddler) removeNode(*image) error {
	up := m.present()
	if len(up) < max(len(m.Nodes()), 4) || m.absenceFollows { // the others must keep a majority
		return nil
	}
	node := pick(m.rng, up...)
	removed, err := m.drainAndRemove("node", node)
	if removed {
		m.Run(node, "systemctl", "stop", "petal")
	}
	return err
}

func (m *meddler) drainAndRemove(noun, name string) (removed bool, _ error) {
	if done, err := m.try("%s drain %s", noun, name); !done {
		return false, err
	}
	m.Sleep(2 * m.operator.Lossy)
	if done, err := m.try("%s remove %s", noun, name); done || err != nil {
		return done, err
	}
	_, err := m.try("%s drain %s --off", noun, name)
	return false, err
}

func (m *meddler) writeSome(d *image) (err error) {
	for i := 0; i < 4 && err == nil; i++ {
		err = m.writeOnce(d)
	}
	return err
}

func (m *meddler) writeOnce(d *image) error {
	block := m.rng.IntN(diskBlocks)
	if m.rng.IntN(4) == 0 {
		return m.write(d, block-block%chunkBlocks, chunkBlocks)
	}
	return m.write(d, block, 1)
}

// readWhole reads a disk. A block may be unreadable, but judge will complain about wrong data.
func (m *meddler) readWhole(d *image) error {
	wrong, err := m.readAll(d)
	wrong = slices.DeleteFunc(wrong, func(x misread) bool { return x.err != nil })
	m.load.locked(func() { m.load.misreads = append(m.load.misreads, wrong...) })
	return err
}

func (m *meddler) createSnapshot(d *image) (err error) {
	if len(m.snapshots) < maxSnapshots {
		_, err = m.takeSnapshot(d)
	}
	return err
}

func (m *meddler) deleteSnapshot(d *image) error {
	x, err := m.pickSnapshot(d)
	if x == nil {
		return err
	}
	return m.dropSnapshot(x)
}

// churn does what days of a schedule do: it deletes a disk's oldest snapshot, and then creates and deletes hundreds.
// Hosts write only a few blocks meanwhile, so that most of the lost ones stay lost.
func (m *meddler) churn(d *image) error {
	window := m.snapshotsOf(d)
	window = window[:min(len(window), 1)]
	for i := range m.plan.Meddling.Churn {
		x, err := m.takeSnapshot(d)
		if x == nil {
			return err
		}
		if window = append(window, x); len(window) > 1 {
			err = m.dropSnapshot(window[0])
			window = window[1:]
		}
		if i%16 == 0 {
			err = cmp.Or(err, m.write(d, m.rng.IntN(diskBlocks), 1))
			m.Sleep(m.operator.Safe) // for the merges
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (m *meddler) clone(d *image) error {
	x, err := m.pickSnapshot(d)
	if x == nil || len(m.load.disks) >= maxDisks {
		return err
	}
	clone := x.copyAs(m.newName("d"))
	done, err := m.try("snapshot clone %s %s --open", x.name, clone.name)
	if done {
		m.addDisk(clone)
	}
	return err
}

func (m *meddler) rollBack(d *image) error {
	x, err := m.pickSnapshot(d)
	if x == nil {
		return err
	}
	former, keep := d.copyAs(d.name), ""
	if m.rng.IntN(2) == 0 {
		name := m.newName("s")
		former.name, keep = d.name+"@"+name, "--keep-as "+name
	}
	if done, err := m.try("snapshot rollback %s --force --yes %s", x.name, keep); !done {
		return err
	}
	m.load.locked(func() { d.blocks = x.blocks })
	if keep != "" {
		m.snapshots = append(m.snapshots, former)
		return nil
	}
	return m.noteTrashed(former, nil)
}

// copyDisk copies a disk. The copy may lack blocks only if the command says so. Hosts then overwrite these blocks,
// because the repair of the source need not reach them.
func (m *meddler) copyDisk(d *image) error {
	if len(m.load.disks) >= maxDisks {
		return nil
	}
	copied := d.copyAs(m.newName("d"))
	line := fmt.Sprintf("petal disk copy %s %s --open --scheme %s", d.name, copied.name, m.pickScheme())
	status, err := m.once(line)
	if status != 0 && status != damaged {
		return cmp.Or(err, m.discard(copied.name))
	}
	m.addDisk(copied)
	wrong, err := m.readAll(copied)
	for _, x := range wrong {
		switch {
		case x.err == nil:
			err = cmp.Or(err, m.excuse(x))
		case status == 0:
			return fmt.Errorf("%s has exited with 0, but %v", line, x)
		}
		err = cmp.Or(err, m.write(copied, x.block, 1))
	}
	return err
}

// discard deletes a disk that has no image, if it exists.
func (m *meddler) discard(name string) error {
	_, err := m.try("disk delete %s --force --snapshots", name)
	return err
}

func (m *meddler) renameDisk(d *image) error {
	name := m.newName("d")
	if done, err := m.try("disk rename %s %s", d.name, name); !done {
		return err
	}
	for _, x := range m.trashed {
		if x.disk.name == d.name {
			x.disk.name = name
		}
	}
	return m.rename(d, m.snapshotsOf(d), name)
}

// shrinkAndGrow cuts off the end of a disk, and restores its size. The end must then hold no earlier data, also after a repair.
func (m *meddler) shrinkAndGrow(d *image) error {
	blocks := diskBlocks/2 + m.rng.IntN(diskBlocks/2)
	former := d.copyAs(d.name)
	if done, err := m.try("disk resize %s %dB --shrink --force", d.name, m.load.offset(blocks)); !done {
		return err
	}
	m.load.locked(func() {
		for block := blocks; block < diskBlocks; block++ {
			d.blocks[block] = content{0}
		}
	})
	_, err := m.petal(fmt.Sprintf("disk resize %s %dB", d.name, m.load.offset(diskBlocks)))
	return cmp.Or(err, m.noteTrashed(former, nil))
}

// deleteDisk deletes a disk after making a clone of it, which still needs the disk's data.
func (m *meddler) deleteDisk(d *image) error {
	if err := m.clone(d); err != nil || len(m.load.disks) <= 2 {
		return err
	}
	if done, err := m.try("disk delete %s --force --snapshots", d.name); !done {
		return err
	}
	snapshots := m.snapshotsOf(d)
	m.snapshots = slices.DeleteFunc(m.snapshots, func(x *image) bool { return slices.Contains(snapshots, x) })
	m.load.locked(func() { m.load.disks = slices.DeleteFunc(m.load.disks, func(other *image) bool { return other == d }) })
	return m.noteTrashed(d, snapshots)
}

// restoreFromTrash makes a disk of the newest entry.
func (m *meddler) restoreFromTrash(*image) error {
	if len(m.trashed) == 0 {
		return nil
	}
	x, name := m.trashed[len(m.trashed)-1], m.newName("d")
	m.trashed = m.trashed[:len(m.trashed)-1]
	if _, err := m.petal("disk trash restore " + x.entry + " --no-export --as " + name); err != nil {
		return err
	}
	m.operator.Logf("    %s is restored as %s", x.entry, name)
	m.addDisk(x.disk)
	m.snapshots = append(m.snapshots, x.snapshots...)
	return m.rename(x.disk, x.snapshots, name)
}

// emptyTrash deletes the oldest entry.
func (m *meddler) emptyTrash(*image) error {
	if len(m.trashed) == 0 {
		return m.attempt("disk trash empty --all --yes")
	}
	done, err := m.try("disk trash empty %s --yes", m.trashed[0].entry)
	if done {
		m.trashed = m.trashed[1:]
	}
	return err
}

// clearTemporary clears the loss of the disks into which interrupted transfers have written, as the status advises.
func (m *meddler) clearTemporary(*image) error {
	var all []api.Disk
	err := m.ask("disk list", &all)
	for _, d := range all {
		if d.Part || strings.Contains(d.Name, ".restore-") {
			err = cmp.Or(err, m.attempt("disk set %s --clear-loss --force", d.Name))
		}
	}
	return err
}
