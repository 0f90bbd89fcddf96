package layout

import "petal/placement"

// The tests are in an external package, because package metatest imports this one. These names are only for them.

const (
	Day            = day
	EnoughLinks    = enoughLinks
	MaxBrickNumber = maxBrickNumber
)

func WithNodes(nodes map[placement.NodeID]*Node) *Layout { return &Layout{nodes: nodes} }

func (s *Layout) PutLink(l *Link) { s.links.Set(l.ID, l) }

func (s *Layout) UsesUnfitBricks(g *placement.GMap) bool { return s.usesUnfitBricks(g) }
