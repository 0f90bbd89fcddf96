package sim

import "math/rand/v2"

// homesFrom is the first seed whose disks may have a home.
const homesFrom = 8_800_000

// chooseHome returns the home with which the run creates its disks, or 0 for none.
func (s *Sim) chooseHome() uint32 {
	rng := s.e.rng("homes")
	if s.cfg.Seed < homesFrom || s.cfg.Bare || s.scheme.Seals() || rng.IntN(2) == 0 {
		return 0
	}
	return uint32(1 + rng.IntN(s.cfg.Machines))
}

// nextHome draws the home for a copy of the disk, which may be none. It returns 0 in a run without homes.
func (s *Sim) nextHome(rng *rand.Rand) uint32 {
	if s.home == 0 {
		return 0
	}
	return uint32(rng.IntN(1 + s.cfg.Machines))
}

// homeReturns checks that the disk's home heads all links of which it has a copy, once the faults have ended.
func (s *Sim) homeReturns() {
	leads := func() bool {
		st, g := s.state(), s.gmap()
		for _, id := range st.LinksIn(g.ID) {
			if l := st.LinkInfo(id); l.On(g.Home) != 0 && l.Nodes[l.Head] != g.Home {
				return false
			}
		}
		return true
	}
	if s.home != 0 && !s.until(healWithin, leads) {
		s.failf("node %d heads the disk in place of its home %d:\n%s", s.state().ActingHome(s.gmap()), s.gmap().Home, s.status())
	}
}
