package brick

import (
	"sync"

	"petal/placement"
)

// discards counts the pieces of discards and of dropped families that are in progress. A piece is counted from just before it
// enters the journal until its effect is in the map.
type discards struct {
	sync.RWMutex
	began    uint64
	links    map[LinkID]int
	families map[placement.Family]int
	awaited  map[placement.Family][]func(error) // for each family that this process is dropping, the callers of DropFamily
}

func (x *discards) init() {
	x.links, x.families, x.awaited = map[LinkID]int{}, map[placement.Family]int{}, map[placement.Family][]func(error){}
}

func (x *discards) begin(h *header) {
	x.Lock()
	defer x.Unlock()
	x.began++
	switch h.Type {
	case typeDiscard:
		x.links[h.Link]++
	case typeDrop:
		x.families[h.Key.Family]++
	}
}

// end is called when a record of typeDiscard or typeDrop has been destaged.
func (x *discards) end(p *pendingRecord) {
	x.Lock()
	defer x.Unlock()
	if p.typ == typeDrop {
		countDown(x.families, p.key.Family)
	} else {
		countDown(x.links, p.progress.link)
	}
}

func countDown[K comparable](counts map[K]int, k K) {
	if counts[k]--; counts[k] == 0 {
		delete(counts, k)
	}
}

// idle returns the number of pieces begun so far, and whether the link and the family have none in progress.
func (x *discards) idle(link LinkID, f placement.Family) (began uint64, none bool) {
	x.RLock()
	defer x.RUnlock()
	return x.began, x.links[link]+x.families[f] == 0
}

// dropping reports whether a piece of any family is being dropped.
func (x *discards) dropping() bool {
	x.RLock()
	defer x.RUnlock()
	return len(x.families) > 0
}

// await adds a function to those that wait for the drop of a family, and reports whether it is the first.
func (x *discards) await(f placement.Family, done func(error)) (first bool) {
	x.Lock()
	defer x.Unlock()
	x.awaited[f] = append(x.awaited[f], done)
	return len(x.awaited[f]) == 1
}

// dropped calls the functions that wait for the drop of a family.
func (x *discards) dropped(f placement.Family, err error) {
	x.Lock()
	all := x.awaited[f]
	delete(x.awaited, f)
	x.Unlock()
	for _, done := range all {
		done(err)
	}
}
