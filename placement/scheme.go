package placement

import (
	"fmt"
	"slices"
)

// Scheme is the way a GMap protects its data: with copies, or with copies at first and parity later.
type Scheme uint8

// These schemes keep only copies; Parity returns the others. The numbers and names of all schemes are stored
// and transmitted, and must not change.
const (
	Stripe  Scheme = 1 + iota // one copy: losing a node loses data
	Mirror                    // two copies, on neighbours of the ring
	Mirror3                   // three copies, on three neighbours of the ring
)

// MaxShards is the maximum number of shards in a stripe, data and parity together.
const MaxShards = 10

var schemes = [...]struct {
	name      string
	copies, k int // k is the number of data shards; the number of parity shards is copies-1
}{
	Stripe: {"stripe", 1, 0}, Mirror: {"mirror", 2, 0}, Mirror3: {"mirror3", 3, 0},
	4: {"parity:2+1", 2, 2}, 5: {"parity:2+2", 3, 2},
	6: {"parity:4+1", 2, 4}, 7: {"parity:4+2", 3, 4},
	8: {"parity:8+1", 2, 8}, 9: {"parity:8+2", 3, 8},
}

// Schemes returns all schemes: first those that only keep copies, then the others by Width.
func Schemes() (all []Scheme) {
	for s := Stripe; int(s) < len(schemes); s++ {
		all = append(all, s)
	}
	return all
}

// Parity returns the scheme that seals data into stripes of k data and m parity shards. It returns the
// invalid scheme 0 unless k is 2, 4 or 8 and m is 1 or 2.
func Parity(k, m int) Scheme {
	for s, x := range schemes {
		if k > 0 && x.k == k && x.copies == m+1 {
			return Scheme(s)
		}
	}
	return 0
}

// ParseScheme returns the scheme with that name.
func ParseScheme(name string) (Scheme, error) {
	for _, s := range Schemes() {
		if schemes[s].name == name {
			return s, nil
		}
	}
	return 0, fmt.Errorf("placement: unknown scheme %q; use stripe, mirror, mirror3 or parity:K+M, where K is 2, 4 or 8 and M is 1 or 2", name)
}

func (s Scheme) String() string {
	if s.Copies() == 0 {
		return fmt.Sprintf("scheme %d", uint8(s))
	}
	return schemes[s].name
}

// Copies returns the number of copies that the scheme keeps of unsealed data, or 0 for an unknown scheme.
// Every scheme survives the loss of Copies-1 nodes.
func (s Scheme) Copies() int {
	if int(s) >= len(schemes) {
		return 0
	}
	return schemes[s].copies
}

// Seals reports whether the scheme uses parity.
func (s Scheme) Seals() bool { return int(s) < len(schemes) && schemes[s].k > 0 }

// Shards returns the numbers of data and parity shards of a stripe, or zeros if the scheme
// only keeps copies.
func (s Scheme) Shards() (k, m int) {
	if !s.Seals() {
		return 0, 0
	}
	return schemes[s].k, schemes[s].copies - 1
}

// Width returns the minimum number of nodes that the scheme needs.
func (s Scheme) Width() int {
	k, m := s.Shards()
	return max(s.Copies(), k+m)
}

// Capacity returns how much data fits on nodes that have the given amounts of space. For a parity scheme, it
// assumes that all data is sealed. A node holds at most one copy or shard of a chunk, so a node that is far
// larger than the others cannot be filled.
func (s Scheme) Capacity(space []uint64) uint64 {
	sum, width := uint64(0), uint64(s.Width())
	for _, x := range space {
		sum += x
	}
	for _, largest := range slices.Backward(slices.Sorted(slices.Values(space))) {
		if largest > sum/width {
			sum, width = sum-largest, width-1
		}
	}
	k, _ := s.Shards()
	return sum / width * uint64(max(k, 1))
}
