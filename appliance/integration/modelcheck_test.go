package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/target/initiator"
)

// awaitJobs waits until all copies in the background have ended and all replicas are up to date.
func (m *modelRun) awaitJobs() {
	m.logf("wait for the copies in the background")
	for _, site := range m.sites() {
		m.await("the copies in "+site.name+" end", func() error {
			disks, err := m.observer(site).Disks(m.t.Context())
			for _, d := range disks {
				if d.Copy != nil {
					return fmt.Errorf("disk %s: %+v", d.Name, *d.Copy)
				}
			}
			return err
		})
		m.sync(site)
	}
	for _, d := range m.disks {
		if d.becomes != "" {
			d.setScheme(d.becomes)
		}
		d.filling, d.copied, d.becomes = false, false, ""
		if d.lent && !d.byMap {
			m.awaitNoSources(d)
		}
	}
	for _, p := range m.pairs {
		m.awaitReplica(p)
	}
}

// check compares the lists of both clusters, and every disk and snapshot that is served, with the shadows.
func (m *modelRun) check() {
	for _, p := range m.pairs {
		m.awaitReplica(p)
	}
	m.logf("check %d disks and %d snapshots", len(m.disks), len(m.snapshots()))
	for _, site := range m.sites() {
		m.checkLists(site)
	}
	m.checkClasses()
	for _, d := range m.disks {
		if m.usable(d) && !d.replica {
			m.verify(d)
			m.checkGuard(d)
		}
	}
	for _, x := range m.snapshots() {
		if m.served(x.disk.site, x.scheme) {
			m.verifySnapshot(x)
		}
	}
}

// checkLists compares the disks and snapshots that a cluster lists with the shadows. It leaves out what petal makes for its
// own work; emptyDisks checks that this goes away.
func (m *modelRun) checkLists(site *modelSite) {
	var got, want []string
	for _, d := range m.disks {
		if d.site == site {
			want = append(want, fmt.Sprint(d, " of ", len(d.data), " bytes"))
			for _, x := range d.snapshots {
				want = append(want, fmt.Sprint(x, " of ", len(x.data), " bytes"))
			}
		}
	}
	disks, err := m.observer(site).Disks(m.t.Context())
	m.must(err)
	snapshots, err := m.observer(site).Snapshots(m.t.Context(), "")
	m.must(err)
	isFiller := func(name string) bool { return m.filler != nil && name == m.filler.disk.name }
	for _, d := range disks {
		if (d.Copy == nil || !d.Copy.Replaces) && !isFiller(d.Name) {
			got = append(got, fmt.Sprint(d.Name, " of ", d.Size, " bytes"))
		}
		at := slices.IndexFunc(m.disks, func(s *shadowDisk) bool { return s.name == d.Name })
		if at >= 0 && m.disks[at].becomes == "" && (d.Scheme != m.disks[at].scheme || d.Replica != m.disks[at].replica) {
			m.fatalf("disk %s has the scheme %s, want %s; it is a replica: %v", d.Name, d.Scheme, m.disks[at].scheme, d.Replica)
		}
	}
	for _, x := range snapshots {
		line := fmt.Sprint(x, " of ", x.Size, " bytes")
		at := slices.IndexFunc(m.disks, func(d *shadowDisk) bool { return d.name == x.Disk })
		if at >= 0 && m.disks[at].becomes == "" && !petalsOwn(x) && x.Scheme != m.disks[at].scheme {
			m.fatalf("snapshot %s has the scheme %s, want %s", x, x.Scheme, m.disks[at].scheme)
		}
		// A `petal replicate now` that had to be repeated has made one more snapshot.
		repeated := x.Labels["schedule"] == "replicate" && !slices.Contains(want, line)
		if !petalsOwn(x) && !repeated && !isFiller(x.Disk) {
			got = append(got, line)
		}
	}
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		m.fatalf("%s lists\n%q, want\n%q", site.name, got, want)
	}
}

// petalsOwn reports whether petal has made a snapshot for its own work, and deletes it by itself.
func petalsOwn(x api.Snapshot) bool {
	for key := range x.Labels {
		if strings.HasPrefix(key, "petal-") {
			return true
		}
	}
	return false
}

// checkGuard checks that another initiator cannot log in to a guarded disk.
func (m *modelRun) checkGuard(d *shadowDisk) {
	if !d.guarded {
		return
	}
	at, err := m.address(d, m.live(d.site)[0])
	m.must(err)
	ctx, cancel := context.WithTimeout(m.t.Context(), runLimit)
	defer cancel()
	if s, err := initiator.Dial(ctx, at, initiator.Options{Name: "iqn.2026-11.com.example:stranger"}); err == nil {
		s.Close()
		m.fatalf("every initiator may log in to disk %s, which was made for one, or from a disk that was", d)
	}
}

// verifySnapshot reads a snapshot as a stream, or through a clone if it has lost blocks.
func (m *modelRun) verifySnapshot(x *shadowSnapshot) {
	if !x.intact() {
		d := m.clone(x, "clone")
		m.verify(d)
		m.deleteDisk(d)
		return
	}
	n := m.pickNode(x.disk.site)
	var stream bytes.Buffer
	m.await("a stream of "+x.String(), func() error {
		stream.Reset()
		err := n.client().Send(m.t.Context(), x.disk.name, api.Contents{Snapshot: x.name}, &stream)
		if e, ok := errors.AsType[*api.Error](err); !ok || e.Kind != api.Unavailable {
			m.must(err)
		}
		return err
	})
	m.compare(fmt.Sprintf("snapshot %s, read at %s,", x, n.name), 0, contentsOf(m.t, stream.Bytes()), x.data)
}

// scrub scrubs the first cluster, and returns how many bytes have no good copy. All copies must be equal, and all other
// damage must be repaired. It draws no random number, so it may be repeated.
func (m *modelRun) scrub() (lost uint64) {
	m.logf("scrub")
	m.awaitHealthy()
	var found api.Scrub
	m.await("the scrub begins", func() (err error) {
		_, err = m.observer(m.home).ScrubNow(m.t.Context())
		return err
	})
	m.await("the scrub ends", func() (err error) {
		if found, err = m.observer(m.home).Scrub(m.t.Context()); err == nil && found.Asked > 0 {
			return fmt.Errorf("%+v", found)
		}
		return err
	})
	if found.Differing > 0 || found.Unmended > 0 {
		m.fatalf("the scrub has found damage: %+v", found)
	}
	return found.Lost
}

// awaitUsed waits until the bricks of each cluster hold at most the given number of bytes in total, and until no disk without parity
// uses more than its last block. The figures of disks with parity lag too long to wait for them.
func (m *modelRun) awaitUsed(most uint64) {
	opEmptyTrash(m)
	m.logf("wait until the bricks hold at most %d bytes", most)
	for _, site := range m.sites() {
		m.await("the space of "+site.name+" comes back", func() error {
			disks, err := m.observer(site).Disks(m.t.Context())
			for _, d := range disks {
				if d.Parity == nil && d.Used > 4*modelChunk { // it is an estimate, and counts the disk's clones too
					err = errors.Join(err, fmt.Errorf("disk %s uses %d bytes", d.Name, d.Used))
				}
			}
			used := uint64(0)
			for _, n := range site.nodes {
				for _, b := range n.status(m.t).Bricks {
					used += b.Used
				}
			}
			if used > most {
				err = errors.Join(err, fmt.Errorf("the bricks hold %d bytes", used))
			}
			return err
		})
	}
}

// deleteEverything ends a run. No damage may remain in the data, and nothing at all after the disks are deleted.
func (m *modelRun) deleteEverything() {
	m.logf("=== everything is deleted")
	for _, p := range slices.Clone(m.pairs) {
		m.endReplication(p)
	}
	for _, d := range m.disks {
		if d.lent {
			m.deleteSources(d)
		}
	}
	m.await("the blocks that were lost and overwritten are gone", func() error {
		if lost := m.scrub(); lost > 0 {
			return fmt.Errorf("a scrub finds %d bytes without a good copy", lost)
		}
		return nil
	})
	if m.soak {
		m.emptyDisks()
	}
	for len(m.disks) > 0 {
		m.deleteDisk(m.disks[0])
	}
	if !m.soak { // Freed slots count as used until the map is flushed. A restart saves up to 30 s of waiting for that.
		m.awaitUsed(12 << 20)
		m.restart(slices.Concat(m.home.nodes, m.far.nodes), stopModelNode, func() {})
	}
	m.awaitUsed(0)
	for _, site := range m.sites() {
		m.await("nothing is left in "+site.name, func() error {
			st, err := m.observer(site).Status(m.t.Context())
			moves, other := m.observer(site).Moves(m.t.Context())
			if st.State != "ok" || st.Disks+st.Snapshots+len(st.Resync)+len(moves.Moves)+len(moves.Copying) > 0 {
				return fmt.Errorf("%+v, %+v", st, moves)
			}
			return errors.Join(err, other)
		})
	}
}

// emptyDisks discards all data and deletes all snapshots, but keeps the disks. The space then comes back only if every
// merge ends. That takes up to a minute, because petal looks for discarded data only every 8 leases.
func (m *modelRun) emptyDisks() {
	for _, d := range slices.Clone(m.disks) {
		if d.replica || d.readOnly {
			m.deleteDisk(d)
		} else {
			m.unmap(d, 0, len(d.data))
		}
	}
	for _, d := range m.disks {
		all, err := m.observer(d.site).Snapshots(m.t.Context(), d.name)
		m.must(err)
		for _, x := range slices.DeleteFunc(all, petalsOwn) {
			m.await("the deletion of "+x.String(), func() error { return m.deleteIfThere(d.site, x) })
		}
		d.snapshots = nil
		if d.hasParity() {
			m.do(d.site, "disk", "seal", d.name, "--no-wait") // shards of discarded data may count until then
		}
	}
	// Each disk may keep, on each of three bricks, an extent for its last block and one that is cut into slots.
	m.awaitUsed(uint64(len(m.disks)) * 3 * 2 * modelChunk)
	for _, site := range m.sites() {
		m.await("petal deletes its own snapshots in "+site.name, func() error {
			left, err := m.observer(site).Snapshots(m.t.Context(), "")
			if len(left) > 0 {
				return fmt.Errorf("%+v", left)
			}
			return err
		})
	}
	m.check()
}
