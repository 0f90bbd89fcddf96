package integration

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/target/initiator"
)

// modelGuard are the flags with which only the test's initiator may use a new disk.
var modelGuard = []string{"--to", initiator.DefaultName}

// openFlag returns the flag that exports a new disk, unless the disk gets or inherits modelGuard.
func (d *shadowDisk) openFlag() []string {
	if d.guarded {
		return nil
	}
	return []string{"--open"}
}

func (m *modelRun) createDisk(site *modelSite, scheme string, flags ...string) *shadowDisk {
	block := m.pickBlockSize()
	d := m.addDisk(site, m.newName("d"), scheme, block, make([]byte, m.between(modelMinSize, modelMaxSize, block)))
	args := []string{"disk", "create", d.name, "--size", fmt.Sprint(len(d.data), "B"), "--block-size", fmt.Sprint(block), "--scheme", scheme,
		"--home", m.pickHome(d, scheme)}
	if d.guarded = m.oneIn(2); d.guarded {
		args = append(args, modelGuard...)
	}
	m.do(site, slices.Concat(args, flags, d.openFlag())...)
	return d
}

// pickHome returns the value of --home for a new disk or a conversion. About half of the mirrors get a home.
func (m *modelRun) pickHome(d *shadowDisk, scheme string) string {
	if strings.HasPrefix(scheme, "mirror") && len(m.disks)%2 == 0 {
		d.homed = true
		return api.AutoHome
	}
	return api.NoHome
}

// opCreateDisk also writes half of the disk, so that later operations have data to lose.
func opCreateDisk(m *modelRun) bool {
	site := m.pickSite()
	if !m.roomForDisk() || !m.afford(site, modelMaxSize) {
		return false
	}
	d := m.createDisk(site, m.pickScheme(site, ""))
	m.write(d, m.between(0, 1<<20, modelBlock), 1<<20+4*modelChunk)
	return true
}

// sources returns the snapshots that petal has made of a disk for copies by map.
func (m *modelRun) sources(d *shadowDisk) []api.Snapshot {
	all, err := m.observer(d.site).Snapshots(m.t.Context(), d.name)
	m.must(err)
	return slices.DeleteFunc(all, func(x api.Snapshot) bool { return x.Labels["petal-offload"] == "" })
}

// deleteSources deletes these snapshots. How many there are depends on timing, so this draws no random numbers.
func (m *modelRun) deleteSources(d *shadowDisk) {
	m.logf("delete the snapshots of %s that copies by map refer to", d)
	for _, x := range m.sources(d) {
		m.await("the deletion of "+x.String(), func() error { return m.deleteIfThere(d.site, x) })
	}
}

// deleteIfThere deletes a snapshot that petal may already have deleted.
func (m *modelRun) deleteIfThere(site *modelSite, x api.Snapshot) error {
	err := m.observer(site).DeleteSnapshot(m.t.Context(), x.Disk, x.Name)
	if e, ok := errors.AsType[*api.Error](err); ok && e.Kind == api.NotFound {
		return nil
	}
	return err
}

func (m *modelRun) awaitNoSources(d *shadowDisk) {
	m.await("the copies by map of "+d.name+" have their own data", func() error {
		if left := m.sources(d); len(left) > 0 {
			return fmt.Errorf("%+v", left)
		}
		return nil
	})
	m.sync(d.site)
	d.lent = d.byMap
}

func opDeleteSources(m *modelRun) bool {
	d := m.pickDisk(func(d *shadowDisk) bool { return d.byMap })
	if d == nil || !m.afford(d.site, 2*modelMaxSize) {
		return false
	}
	m.do(d.site, "disk", "set", d.name, "--offload", "data", "--no-wait")
	d.byMap = false
	m.deleteSources(d)
	return true
}

// deleteDisk deletes a disk with its snapshots. If other disks may refer to these, it first does what the manual says.
func (m *modelRun) deleteDisk(d *shadowDisk) {
	if d.lent {
		m.deleteSources(d)
		m.awaitNoSources(d)
	}
	m.logOut(d)
	m.do(d.site, "disk", "delete", d.name, "--snapshots", "--force")
	for _, x := range slices.Clone(d.snapshots) {
		x.forget()
	}
	m.disks = slices.DeleteFunc(m.disks, func(other *shadowDisk) bool { return other == d })
}

// opDeleteDisk also deletes replicas, disks that are not served, and disks on full bricks.
func opDeleteDisk(m *modelRun) bool {
	d := pickFrom(m, m.disks, func(d *shadowDisk) bool { return d.idle() && !d.filling && !d.lent })
	if d == nil || len(m.disks) < modelMaxDisks-3 {
		return false
	}
	m.deleteDisk(d)
	return true
}

func opRefuseDelete(m *modelRun) bool {
	d := m.pickDisk(func(d *shadowDisk) bool { return d.idle() && d.needsFlag() })
	if d != nil {
		m.refused(api.InUse, d.site, "disk", "delete", d.name, "--force")
	}
	return d != nil
}

func opRename(m *modelRun) bool {
	d := m.pickDisk((*shadowDisk).idle)
	if d != nil {
		name := m.newName("d")
		m.do(d.site, "disk", "rename", d.name, name)
		d.name = name
	}
	return d != nil
}

// resize may need space for the block at the end of the disk.
func (m *modelRun) resize(d *shadowDisk, size int, flags ...string) bool {
	if !m.afford(d.site, 2*modelChunk) {
		return false
	}
	m.do(d.site, append([]string{"disk", "resize", d.name, fmt.Sprint(size, "B")}, flags...)...)
	d.data = append(d.data[:min(size, len(d.data))], make([]byte, max(0, size-len(d.data)))...)
	return true
}

func opGrow(m *modelRun) bool {
	d := m.pickWritable(func(d *shadowDisk) bool { return len(d.data) < modelMaxSize })
	return d != nil && m.resize(d, m.between(len(d.data)+d.block, modelMaxSize, d.block))
}

func opShrink(m *modelRun) bool {
	d := m.pickWritable(func(d *shadowDisk) bool { return len(d.data) > modelMinSize && d.becomes == "" && d.intact() })
	return d != nil && m.resize(d, m.between(modelMinSize, len(d.data)-d.block, d.block), "--shrink", "--force")
}

// copyDisk copies a disk or a snapshot. It returns the source and the copy, or nil.
func (m *modelRun) copyDisk(flags ...string) (from, to *shadowDisk) {
	from, name, contents := m.pickContents(func(d *shadowDisk, _ *shadow) bool { return d.idle() && !d.replica })
	if from == nil || !m.roomForDisk() || !m.afford(from.site, 2*len(contents.data)) {
		return nil, nil
	}
	to = m.addDisk(from.site, m.newName("d"), m.pickScheme(from.site, ""), from.block, contents.data)
	to.guarded, to.lost = from.guarded, slices.Clone(contents.lost)
	to.classes, to.homed = from.classes.with(to.scheme), from.homed
	m.derive(to, append([]string{"disk", "copy", name, to.name, "--scheme", to.scheme}, flags...)...)
	return from, to
}

func opCopy(m *modelRun) bool {
	from, _ := m.copyDisk()
	return from != nil
}

// opCopyNoWait writes to the source immediately. That write must not be in the copy.
func opCopyNoWait(m *modelRun) bool {
	from, to := m.copyDisk("--no-wait")
	if from == nil {
		return false
	}
	from.copied, to.filling = true, true
	if !from.readOnly && m.mayWrite(from, modelChunk) {
		m.write(from, m.between(0, modelMinSize-modelChunk, modelBlock), modelChunk)
	}
	return true
}

func opGiveUpCopy(m *modelRun) bool {
	from, to := m.copyDisk("--no-wait")
	if from != nil {
		m.deleteDisk(to)
	}
	return from != nil
}

// renew makes a disk and its snapshots switch to a copy of their data. Until that is known to be complete, they
// are treated as a stripe if either scheme is one.
func (m *modelRun) renew(d *shadowDisk, scheme string, args ...string) bool {
	if !m.afford(d.site, 3*(len(d.data)+len(d.snapshots)*modelMaxSize)) {
		return false
	}
	m.do(d.site, append(args, "--no-wait")...)
	d.copied, d.becomes, d.clone, d.classes = true, scheme, false, d.classes.with(scheme)
	if scheme == "stripe" {
		d.setScheme(scheme)
	}
	return true
}

func opFlatten(m *modelRun) bool {
	d := m.pickDisk(func(d *shadowDisk) bool { return d.clone && !d.copied })
	return d != nil && m.renew(d, d.scheme, "disk", "flatten", d.name)
}

func opSetScheme(m *modelRun) bool {
	d := m.pickDisk(func(d *shadowDisk) bool { return d.site == m.home && !d.copied })
	if d == nil {
		return false
	}
	scheme := m.pickScheme(d.site, d.scheme)
	return m.renew(d, scheme, "disk", "set", d.name, "--scheme", scheme, "--home", m.pickHome(d, scheme))
}

func (d *shadowDisk) hasParity() bool {
	return strings.HasPrefix(d.scheme, "parity") && d.becomes == ""
}

// opSeal does not wait while a node is away or data moves, because sealing waits for the end of that.
func opSeal(m *modelRun) bool {
	d := m.pickDisk((*shadowDisk).hasParity)
	if d == nil || !m.afford(d.site, len(d.data)) {
		return false
	}
	if m.dead != nil || m.moving {
		m.do(d.site, "disk", "seal", d.name, "--no-wait")
	} else {
		m.do(d.site, "disk", "seal", d.name)
	}
	return true
}

func (m *modelRun) snapshot(d *shadowDisk) *shadowSnapshot {
	name := m.newName("s")
	m.do(d.site, "snapshot", "create", d.name, "--name", name)
	return d.addSnapshot(name)
}

func opSnapshot(m *modelRun) bool {
	d := m.pickDisk(anyDisk)
	if d == nil || !m.roomForSnapshot() {
		return false
	}
	m.snapshot(d)
	return true
}

func opSnapshotTwo(m *modelRun) bool {
	a := m.pickDisk(anyDisk)
	b := m.pickDisk(func(d *shadowDisk) bool { return a != nil && d != a && d.site == a.site })
	if b == nil || !m.roomForSnapshot() {
		return false
	}
	name := m.newName("s")
	m.do(a.site, "snapshot", "create", a.name+","+b.name, "--name", name)
	a.addSnapshot(name)
	b.addSnapshot(name)
	return true
}

// adoptSnapshot waits for a new snapshot that petal names itself, and gives it a shadow.
func (m *modelRun) adoptSnapshot(d *shadowDisk, wanted func(api.Snapshot) bool) {
	m.await("a new snapshot of "+d.name, func() error {
		all, err := m.observer(d.site).Snapshots(m.t.Context(), d.name)
		for _, x := range all {
			if wanted(x) && !slices.ContainsFunc(d.snapshots, func(old *shadowSnapshot) bool { return old.name == x.Name }) {
				d.addSnapshot(x.Name)
				return nil
			}
		}
		return fmt.Errorf("there are %v (%v)", all, err)
	})
}

// opSchedule waits for the snapshot that a new schedule takes immediately. The next one would be due on a later day.
func opSchedule(m *modelRun) bool {
	d := m.pickDisk(anyDisk)
	if d == nil || !m.roomForSnapshot() {
		return false
	}
	schedule := m.newName("plan")
	m.do(d.site, "snapshot", "schedule", "set", schedule, d.name, "--every", "366d", "--keep-last", "1")
	m.adoptSnapshot(d, func(x api.Snapshot) bool { return x.Labels["schedule"] == schedule })
	m.do(d.site, "snapshot", "schedule", "delete", schedule)
	return true
}

func (m *modelRun) deleteSnapshot(x *shadowSnapshot) {
	m.do(x.disk.site, "snapshot", "delete", x.String())
	x.forget()
}

func opDeleteSnapshot(m *modelRun) bool {
	x := m.pickSnapshot(func(x *shadowSnapshot) bool {
		d := x.disk
		return !(d.copied && d.becomes == "") && (d.pair == nil || !d.pair.needs(x))
	})
	if x == nil || len(m.snapshots()) < modelMaxSnapshots/3 {
		return false
	}
	m.awaitReplica(x.disk.pair)
	m.deleteSnapshot(x)
	return true
}

// clone makes a disk of a snapshot by `petal snapshot clone` or `export`. It is guarded if the source is, or if flags say so.
func (m *modelRun) clone(x *shadowSnapshot, command string, flags ...string) *shadowDisk {
	d := m.addDisk(x.disk.site, m.newName("d"), x.scheme, x.disk.block, x.data)
	d.lost, d.clone, d.guarded = slices.Clone(x.lost), true, x.disk.guarded || len(flags) > 0
	d.classes, d.homed = x.disk.classes, x.disk.homed
	m.derive(d, append([]string{"snapshot", command, x.String(), d.name}, flags...)...)
	return d
}

// hasKnownScheme is false while the snapshot's disk changes its scheme.
func (x *shadowSnapshot) hasKnownScheme() bool { return x.disk.becomes == "" }

func opClone(m *modelRun) bool {
	x := m.pickSnapshot((*shadowSnapshot).hasKnownScheme)
	if x == nil || !m.roomForDisk() {
		return false
	}
	if x.disk.replica {
		m.clone(x, "clone", modelGuard...)
	} else {
		m.clone(x, "clone")
	}
	return true
}

func opExportSnapshot(m *modelRun) bool {
	x := m.pickSnapshot((*shadowSnapshot).hasKnownScheme)
	if x == nil || !m.roomForDisk() {
		return false
	}
	m.clone(x, "export", modelGuard...).readOnly = true
	return true
}

// mayGoBack reports whether the disk can be rolled back to the snapshot. A replicated disk only goes back to the
// snapshot that both clusters have.
func (x *shadowSnapshot) mayGoBack() bool {
	d := x.disk
	if d.pair != nil && (d.pair.behind() || !d.pair.needs(x)) {
		return false
	}
	return !d.replica && !d.readOnly && d.becomes == ""
}

func (m *modelRun) rollback(x *shadowSnapshot) {
	m.do(x.disk.site, "snapshot", "rollback", x.String(), "--yes", "--force")
	x.disk.goBackTo(x)
}

func opRollback(m *modelRun) bool {
	x := m.pickSnapshot((*shadowSnapshot).mayGoBack)
	if x != nil {
		m.rollback(x)
	}
	return x != nil
}

func opRollbackKeeping(m *modelRun) bool {
	x := m.pickSnapshot((*shadowSnapshot).mayGoBack)
	if x == nil || !m.roomForSnapshot() {
		return false
	}
	name := m.newName("s")
	m.do(x.disk.site, "snapshot", "rollback", x.String(), "--yes", "--force", "--keep-as", name)
	x.disk.addSnapshot(name)
	x.disk.goBackTo(x)
	return true
}

// opRefuseRollbackInUse expects the refusal even if a stalled node has interrupted the session.
func opRefuseRollbackInUse(m *modelRun) bool {
	x := m.pickSnapshot((*shadowSnapshot).mayGoBack)
	if x == nil {
		return false
	}
	m.verify(x.disk) // so the host is logged in
	m.refused(api.InUse, x.disk.site, "snapshot", "rollback", x.String(), "--yes")
	return true
}

// opDiff acts as a backup program: the earlier snapshot and the listed ranges must give the later contents.
func opDiff(m *modelRun) bool {
	since := m.pickSnapshot(func(x *shadowSnapshot) bool { return !x.disk.replica && x.disk.descendsFrom(x) })
	if since == nil {
		return false
	}
	name, later := since.disk.name, &since.disk.shadow
	if x := m.pickSnapshot(func(x *shadowSnapshot) bool { return x.disk == since.disk && x.descendsFrom(since) }); x != nil && m.oneIn(2) {
		name, later = x.String(), &x.shadow
	}
	backup := make([]byte, len(later.data))
	copy(backup, since.data)
	for line := range strings.Lines(m.do(since.disk.site, "snapshot", "diff", since.String(), name)) {
		var r api.Range
		if err := json.Unmarshal([]byte(line), &r); err != nil || r.Offset+r.Length > uint64(len(backup)) {
			m.fatalf("the range %s of a disk with %d bytes: %v", line, len(backup), err)
		}
		data := later.data[r.Offset : r.Offset+r.Length]
		if r.Zero {
			data = make([]byte, r.Length)
		}
		copy(backup[r.Offset:], data)
	}
	m.compare(fmt.Sprintf("%s with the listed changes up to %s", since, name), 0, backup, later.data)
	return true
}
