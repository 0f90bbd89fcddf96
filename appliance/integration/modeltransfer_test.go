package integration

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
)

// importDisk makes a disk of a source that holds the data.
func (m *modelRun) importDisk(site *modelSite, source string, block int, data []byte, flags ...string) {
	d := m.addDisk(site, m.newName("d"), m.pickScheme(site, ""), block, data)
	m.do(site, append([]string{"disk", "import", source, d.name, "--scheme", d.scheme, "--open"}, flags...)...)
}

// pickSiteWithRoom returns a cluster that can take another disk, or nil.
func (m *modelRun) pickSiteWithRoom() *modelSite {
	if site := m.pickSite(); m.roomForDisk() && m.afford(site, 2*modelMaxSize) {
		return site
	}
	return nil
}

func opImportFile(m *modelRun) bool {
	site := m.pickSiteWithRoom()
	if site == nil {
		return false
	}
	block, file := m.pickBlockSize(), m.file(".img")
	data := m.newData(0, m.between(modelMinSize, modelMaxSize, block))
	for range 4 {
		clear(data[m.between(0, len(data)-1<<20, block):][:m.between(block, 1<<20, block)])
	}
	m.must(os.WriteFile(file, data, 0o600))
	m.importDisk(site, file, block, data, "--format", "raw", "--block-size", fmt.Sprint(block))
	return true
}

// opImportLUN expects the new disk to have the block size of the LUN.
func opImportLUN(m *modelRun) bool {
	from, site := m.pickDisk(func(d *shadowDisk) bool { return d.intact() }), m.pickSiteWithRoom()
	if from == nil || site == nil {
		return false
	}
	n := m.pickNode(from.site)
	m.session(from, n) // so the node offers the disk, at its present size
	at, err := m.address(from, n)
	m.must(err)
	m.importDisk(site, at.String(), from.block, from.data)
	return true
}

func opExport(m *modelRun) bool {
	d, name, contents := m.pickContents(intactContents)
	if d == nil {
		return false
	}
	file := m.file(".img")
	m.do(d.site, "disk", "export", name, file)
	got, err := os.ReadFile(file)
	m.must(err)
	m.compare("the image of "+name, 0, got, contents.data)
	return true
}

// opRefuseExportOfLoss checks that no image is made of contents that cannot be read.
func opRefuseExportOfLoss(m *modelRun) bool {
	d, name, _ := m.pickContents(func(_ *shadowDisk, s *shadow) bool { return !s.intact() })
	if d == nil {
		return false
	}
	file := m.file(".img")
	_, refusal, _ := m.try(d.site, "disk", "export", name, file)
	if _, err := os.Stat(file); refusal == nil || err == nil {
		m.fatalf("the export of %s, which has a lost block: the refusal is %#v, and the image exists: %v", name, refusal, err == nil)
	}
	return true
}

func opThroughQcow2(m *modelRun) bool {
	d, name, contents := m.pickContents(intactContents)
	site := m.pickSiteWithRoom()
	if d == nil || site == nil {
		return false
	}
	file := m.file(".qcow2")
	m.do(d.site, "disk", "export", name, file)
	m.importDisk(site, file, d.block, contents.data, "--block-size", fmt.Sprint(d.block))
	return true
}

func opSendWhole(m *modelRun) bool {
	x, site := m.pickSnapshot(func(x *shadowSnapshot) bool { return x.intact() }), m.pickSiteWithRoom()
	if x == nil || site == nil || !m.roomForSnapshot() {
		return false
	}
	file, d := m.file(".petal"), m.addDisk(site, m.newName("d"), m.pickScheme(site, ""), x.disk.block, nil)
	m.do(x.disk.site, "snapshot", "send", x.String(), "-o", file)
	m.do(site, append([]string{"snapshot", "receive", file, d.name, "--scheme", d.scheme}, modelGuard...)...)
	d.guarded = true
	d.addReceived(x)
	return true
}

// opSendChanges brings a disk that was received up to the present state of its source.
func opSendChanges(m *modelRun) bool {
	base := m.pickSnapshot(func(x *shadowSnapshot) bool {
		if x.received == nil || x.received.deleted || !x.disk.idle() || !x.mayGoBack() {
			return false
		}
		from := x.received.disk
		return m.usable(from) && from.intact() && !from.replica && from.descendsFrom(x.received)
	})
	if base == nil || !m.roomForSnapshot() || !m.afford(base.disk.site, 2*modelMaxSize) {
		return false
	}
	file, x := m.file(".petal"), m.snapshot(base.received.disk)
	m.do(x.disk.site, "snapshot", "send", x.String(), "--since", base.received.name, "-o", file)
	m.rollback(base)
	m.do(base.disk.site, "snapshot", "receive", file, base.disk.name, "--force")
	base.disk.addReceived(x)
	return true
}

// shadowPair is a disk and its replica, which keeps one snapshot. Each snapshot of the source is sent in the background.
type shadowPair struct {
	source, replica *shadowDisk
	base            *shadowSnapshot // the replica's latest snapshot, as far as the model has waited for it
	since           int             // the step at which it was set up
	takenOver       bool            // both are ordinary disks, and the model keeps the base for the way back
}

// behind reports whether the source has a snapshot for which the model has not waited yet.
func (p *shadowPair) behind() bool {
	return !p.takenOver && (p.base == nil || p.source.parent != p.base.received)
}

// needs reports whether the next snapshot that is sent builds on this one.
func (p *shadowPair) needs(x *shadowSnapshot) bool {
	if p.behind() {
		return x == p.source.parent
	}
	return x == p.base || x == p.base.received
}

// awaitReplica waits until the replica has the latest snapshot of its source. The pair may be nil.
func (m *modelRun) awaitReplica(p *shadowPair) {
	if p == nil || !p.behind() {
		return
	}
	latest := p.source.parent
	m.logf("wait until %s is replicated", latest)
	m.await(latest.String()+" is replicated", func() error {
		all, err := m.observer(p.source.site).Replications(m.t.Context())
		if !slices.ContainsFunc(all, func(x api.Replication) bool { return x.Disks[0] == p.source.name && x.Snapshot == latest.name }) {
			return fmt.Errorf("%+v, %v", all, err)
		}
		return nil
	})
	for _, x := range slices.Clone(p.replica.snapshots) {
		if x.received != nil {
			x.forget()
		}
	}
	p.replica.parent, p.replica.lost = nil, nil
	p.base = p.replica.addReceived(latest)
	for _, site := range m.sites() {
		m.sync(site)
	}
}

// setReplication starts the replication of a pair, and sends the source as it is.
func (m *modelRun) setReplication(p *shadowPair) {
	there, file := p.replica.site, m.file(".token")
	var access api.Access
	m.await("an access token", func() (err error) {
		name := fmt.Sprint("replication-", time.Now().UnixNano()) // an attempt that has failed may have taken its name
		access, err = m.observer(there).CreateAccess(m.t.Context(), api.NewAccess{Name: name, Role: api.Operator})
		return err
	})
	m.sync(there)
	m.must(os.WriteFile(file, []byte(access.Token), 0o600))
	var to []string
	for _, n := range there.nodes {
		to = append(to, n.admin)
	}
	m.do(p.source.site, "replicate", "set", p.source.name, "--every", "0", "--to", strings.Join(to, ","), "--to-token-file", file,
		"--as", p.replica.name, "--keep", "1", "--delete-now") // a disk that has yielded may hold more received snapshots
	m.replicateNow(p)
}

func (m *modelRun) replicateNow(p *shadowPair) {
	now := answerOf[api.Replication](m, m.do(p.source.site, "replicate", "now", p.source.name))
	p.source.addSnapshot(now.Snapshot)
	m.awaitReplica(p)
}

// pickPair returns a suitable pair whose disks can be read, or nil.
func (m *modelRun) pickPair(suitable func(*shadowPair) bool) *shadowPair {
	return pickFrom(m, m.pairs, func(p *shadowPair) bool { return m.usable(p.source) && suitable(p) })
}

func (p *shadowPair) running() bool { return !p.takenOver }

// opReplicate takes a disk without lost blocks in its snapshots, since petal first sends the latest one that there is.
func opReplicate(m *modelRun) bool {
	d := m.pickWritable(func(d *shadowDisk) bool { return d.site == m.home && d.idle() && !d.hasLoss() })
	if d == nil || len(m.pairs) > 0 || !m.roomForDisk() {
		return false
	}
	p := &shadowPair{since: m.step, source: d, replica: m.addDisk(m.far, m.newName("d"), "stripe", d.block, nil)}
	d.pair, p.replica.pair, p.replica.replica = p, p, true
	m.pairs = append(m.pairs, p)
	m.setReplication(p)
	return true
}

func opReplicateNow(m *modelRun) bool {
	p := m.pickPair((*shadowPair).running)
	if p == nil {
		return false
	}
	earlier := p.source.parent
	if m.replicateNow(p); !m.roomForSnapshot() {
		m.deleteSnapshot(earlier)
	}
	return true
}

// takeOver makes an ordinary disk of a replica. It lacks what was written to the source since its latest snapshot.
func (m *modelRun) takeOver(p *shadowPair) {
	m.awaitReplica(p)
	args := []string{"replicate", "takeover", p.replica.name}
	if !p.source.guarded { // otherwise the replica has the access list of its source
		args = append(args, modelGuard...)
	}
	m.do(p.replica.site, args...)
	m.do(p.source.site, "replicate", "delete", p.source.name)
	p.takenOver, p.replica.replica, p.replica.guarded = true, false, true
}

func opTakeOver(m *modelRun) bool {
	p := m.pickPair((*shadowPair).running)
	if p != nil {
		m.takeOver(p)
	}
	return p != nil
}

// reverse makes the former source of a pair the replica of the disk that was taken over.
func (m *modelRun) reverse(p *shadowPair) {
	d := p.source
	m.logOut(d)
	m.do(d.site, "replicate", "yield", d.name, "--force")
	m.adoptSnapshot(d, func(x api.Snapshot) bool { return strings.HasPrefix(x.Name, "yielded-") })
	d.replica = true
	*p = shadowPair{source: p.replica, replica: d, since: p.since}
	m.setReplication(p)
}

// opFailBack follows the manual's failback procedure, until the first cluster replicates to the second again.
func opFailBack(m *modelRun) bool {
	p := m.pickPair(func(p *shadowPair) bool { return p.takenOver })
	if p == nil || m.disturbed() {
		return false
	}
	m.awaitJobs() // a disk cannot yield while it is being converted
	m.reverse(p)
	m.takeOver(p)
	m.reverse(p)
	return true
}

// endReplication leaves the replica as it is.
func (m *modelRun) endReplication(p *shadowPair) {
	if p.running() {
		m.awaitReplica(p)
		m.do(p.source.site, "replicate", "delete", p.source.name)
	}
	p.source.pair, p.replica.pair = nil, nil
	m.pairs = slices.DeleteFunc(m.pairs, func(other *shadowPair) bool { return other == p })
}

// opEndReplication lets a replication live through several conditions first.
func opEndReplication(m *modelRun) bool {
	p := m.pickPair(func(p *shadowPair) bool { return m.step > p.since+4*modelSteps })
	if p != nil {
		m.endReplication(p)
	}
	return p != nil
}

func opRefuseDeleteBase(m *modelRun) bool {
	p := m.pickPair((*shadowPair).running)
	if p != nil {
		m.awaitReplica(p)
		m.refused(api.InUse, p.source.site, "snapshot", "delete", p.base.received.String())
	}
	return p != nil
}

func opRefuseResizeReplica(m *modelRun) bool {
	d := pickFrom(m, m.disks, func(d *shadowDisk) bool { return d.replica })
	if d != nil {
		m.refused(api.InUse, d.site, "disk", "resize", d.name, fmt.Sprint(2*modelMaxSize, "B"))
	}
	return d != nil
}
