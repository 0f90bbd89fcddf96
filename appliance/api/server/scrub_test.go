package server

import (
	"context"

	"petal/appliance/api"
)

var aScrub = api.Scrub{Every: 60, Rate: 1 << 20, Between: "always", Oldest: &then, Lost: 4096,
	Findings: []api.Finding{{Kind: "lost", Disk: "data@s", LBA: 1 << 54, Blocks: 8, Nodes: []string{"n1"}}}}

func (r *recorder) Scrub(context.Context) (api.Scrub, error)    { return aScrub, r.note("Scrub") }
func (r *recorder) ScrubNow(context.Context) (api.Scrub, error) { return aScrub, r.note("ScrubNow") }
func (r *recorder) ChangeScrub(_ context.Context, c api.ScrubChange) (api.Scrub, error) {
	return aScrub, r.note("ChangeScrub", c)
}

var (
	aSealing = api.Sealing{Links: 128, Left: 3, Waits: "why"}
	aSpace   = api.Space{Parity: &api.Parity{Hot: 1, Sealed: 2, Overhead: 3, Estimated: true},
		Capacity: []api.Capacity{{Scheme: "parity:4+2", Available: 4, Total: 5}}}
)

func (r *recorder) Space(context.Context) (api.Space, error) { return aSpace, r.note("Space") }
func (r *recorder) SealDisk(_ context.Context, n string) (api.Sealing, error) {
	return aSealing, r.note("SealDisk", n)
}
func (r *recorder) Sealing(_ context.Context, n string) (api.Sealing, error) {
	return aSealing, r.note("Sealing", n)
}
