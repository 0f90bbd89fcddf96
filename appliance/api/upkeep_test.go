package api

import "context"

var aScrub = Scrub{Every: 60, Rate: 1 << 20, Between: "always", Oldest: &then, Lost: 4096, Findings: []Finding{{Kind: "lost", Disk: "data@s", LBA: 1 << 54, Blocks: 8, Nodes: []string{"n1"}}}}

func (r *recorder) Scrub(context.Context) (Scrub, error)    { return aScrub, r.note("Scrub") }
func (r *recorder) ScrubNow(context.Context) (Scrub, error) { return aScrub, r.note("ScrubNow") }
func (r *recorder) ChangeScrub(_ context.Context, c ScrubChange) (Scrub, error) {
	return aScrub, r.note("ChangeScrub", c)
}

var (
	aSealing = Sealing{Links: 128, Left: 3, Waits: "why"}
	aSpace   = Space{Parity: &Parity{Hot: 1, Sealed: 2, Overhead: 3, Estimated: true}, Capacity: []Capacity{{"parity:4+2", 4, 5}}}
)

func (r *recorder) Space(context.Context) (Space, error) { return aSpace, r.note("Space") }
func (r *recorder) SealDisk(_ context.Context, n string) (Sealing, error) {
	return aSealing, r.note("SealDisk", n)
}
func (r *recorder) Sealing(_ context.Context, n string) (Sealing, error) {
	return aSealing, r.note("Sealing", n)
}
