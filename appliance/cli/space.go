package cli

import (
	"fmt"
	"strings"

	"petal/appliance/api"
)

// space returns the cluster's used and available space. It returns nil if the node has no quorum or runs petal
// 0.1.
func (c *call) space(node *api.Client, st api.Status) *api.Space {
	if !st.Cluster.Quorum {
		return nil
	}
	space, err := node.Space(c.ctx())
	if err != nil {
		return nil
	}
	return &space
}

// paritySizes returns hot, sealed and overhead for a table. Estimates begin with a tilde.
func paritySizes(p *api.Parity) []string {
	if p == nil {
		return []string{"-", "-", "-"}
	}
	about := ""
	if p.Estimated {
		about = "~"
	}
	return []string{about + size(p.Hot), about + size(p.Sealed), about + size(p.Overhead)}
}

// parityFacts returns the facts about the space of parity disks, or nil if there are none.
func parityFacts(p *api.Parity) []string {
	if p == nil {
		return nil
	}
	sizes := paritySizes(p)
	text := fmt.Sprintf("%s hot, %s sealed, %s overhead", sizes[0], sizes[1], sizes[2])
	if data := p.Hot + p.Sealed; data > 0 {
		text += fmt.Sprintf(": %.2f times the data in all", float64(data+p.Overhead)/float64(data))
	}
	if p.Waits != "" {
		return []string{"parity", text, "", p.Waits}
	}
	return []string{"parity", text}
}

// spaceFacts returns the facts about a cluster's space. It returns nil for a single node, whose bricks already
// show them.
func spaceFacts(s *api.Space) []string {
	if s == nil || len(s.Capacity) < 2 {
		return nil
	}
	var room []string
	for _, x := range s.Capacity {
		room = append(room, size(x.Available)+" as "+x.Scheme)
	}
	return append(parityFacts(s.Parity), "room", strings.Join(room, ", "))
}
