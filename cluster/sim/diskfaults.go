package sim

import (
	"slices"
	"time"
)

// refuse makes a drive fail a write or sync. A node whose brick has failed keeps serving without it, and is
// restarted later. A node whose own directory has failed exits.
func (n *nemesis) refuse() {
	m := n.target()
	if !m.alive() {
		return
	}
	d := m.brick.disk
	if n.rng.IntN(3) == 0 {
		d = m.node
	}
	n.refuseNext(m, d)
}

// refuseNext makes a drive fail its next write or sync.
func (n *nemesis) refuseNext(m *machine, d *disk) {
	n.s.report.Counts.Refusals++
	d.refuse, d.only, d.syncs = true, "", false
	wait := n.long()
	if d != m.node && n.looks.IntN(4) > 0 { // aim at the data files, because the next write nearly always goes to the journal
		d.only, d.syncs = "data", n.looks.IntN(2) == 0
		wait /= 4 // restart before the lost data is overwritten, which would hide the loss
	}
	n.s.tracef("faults: the next write or sync of the %s disk of %d fails, of %q", d.name, m.id, d.only)
	n.later(wait, func() {
		if m.kill("for its disk has failed it"); slices.ContainsFunc(m.disks(), func(d *disk) bool { return d.hurt }) {
			n.s.failf("machine %d: a disk is hurt still", m.id)
		}
		m.start()
	})
}

// diskDies destroys the victim's first brick as soon as all its data exists elsewhere. Later an empty brick
// replaces it, and the administrator accepts the loss.
func (n *nemesis) diskDies() {
	m := n.s.machine(n.victim)
	if n.over {
		return
	}
	if !m.alive() || !n.spare() {
		n.later(n.s.scaled(200*time.Millisecond), n.diskDies)
		return
	}
	n.s.report.Counts.DeadDisks++
	n.s.tracef("faults: the brick of %d dies", m.id)
	m.brick.dead = true
	m.kick()
	n.s.e.after(n.long(), nil, nil, n.newDisk)
}

// newDisk replaces the victim's first brick, even after the faults have ended.
func (n *nemesis) newDisk() {
	m := n.s.machine(n.victim)
	if !n.spare() {
		n.s.e.after(n.s.scaled(200*time.Millisecond), nil, nil, n.newDisk)
		return
	}
	n.s.tracef("faults: %d gets an empty brick", m.id)
	trouble := m.brick.trouble
	m.replaceDisk()
	if n.latent = nil; !n.over {
		m.brick.trouble = trouble
		n.latent = map[sector]bool{}
	}
	m.start()
}

// spare reports whether each link of the victim has another member that is in sync, complete and serving.
func (n *nemesis) spare() bool {
	s := n.s
	st, g := s.state(), s.gmap()
	if st == nil || g == nil {
		return false
	}
	for _, id := range st.LinksOf(n.victim) {
		if id.GMap != g.ID {
			continue
		}
		l, others := st.LinkInfo(id), 0
		for i, srv := range l.Members() {
			if srv == n.victim {
				continue
			}
			m := s.machine(srv)
			if !l.InSync.Has(i) || l.Filling.Has(i) || l.Fenced != 0 || !m.up() || m.paused() {
				continue
			}
			for _, here := range m.proc.links() {
				if here.Link == id && here.Serving && here.Missing == 0 && here.Ver == l.Ver {
					others++
				}
			}
		}
		if others == 0 {
			return false
		}
	}
	return true
}
