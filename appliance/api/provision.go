package api

import "time"

// Provision compares the space that is promised to hosts with the space that the bricks have. Disks are thin, so the
// promise may be far larger.
type Provision struct {
	Promised uint64 `json:"promised" doc:"bytes; the sum of the sizes of all disks, without the trash"`
	Needed   uint64 `json:"needed" doc:"bytes that the bricks would hold if all disks were full, with copies and parity but without snapshots"`

	Used      uint64 `json:"used" doc:"bytes on all bricks, with copies and parity"`
	Available uint64 `json:"available" doc:"bytes that the bricks can still accept"`
	Total     uint64 `json:"total" doc:"bytes of all bricks that are in service"`

	Growth    float64    `json:"growth" doc:"growth of the used space in bytes per second; negative if it has shrunk"`
	Watched   float64    `json:"watched_seconds" doc:"period over which growth was measured; 0 if the period is too short"`
	FullAt    *time.Time `json:"full_at,omitempty" doc:"when the first brick will be full; absent if none will be within ten years"`
	FullNode  string     `json:"full_node,omitempty" doc:"the node of that brick"`
	FullBrick string     `json:"full_brick,omitempty" doc:"the path of that brick"`

	Silent []string `json:"silent,omitempty" doc:"nodes that did not respond, or that run petal 0.2; their bricks are not included"`
}
