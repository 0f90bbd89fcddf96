package replica

import (
	"testing"
	"time"

	"petal/cluster/wire"
	"petal/placement"
)

// TestRepliesNameTheirLink checks that the replies to an operation and to its cancellation name the request's link, so
// that they use the same connection and stay in order.
func TestRepliesNameTheirLink(t *testing.T) {
	w := newWorld(t, 1, 2, placement.Mirror)
	w.opened()
	x, link := w.op(w.nodes[1], Zero, w.chunkOf(0, 0), 0, 4096), placement.LinkID{GMap: 1, Position: 1}
	got := map[wire.Kind]placement.LinkID{}
	w.drop = func(_, _ placement.NodeID, m *wire.Message) bool {
		if m.Kind.Class() == wire.ClassRequest {
			got[m.Kind] = m.Link
		}
		return false
	}
	for _, kind := range []wire.Kind{wire.Zero, wire.Cancel} {
		w.nodes[0].s.Receive(2, 1, &wire.Message{Kind: kind, Op: x.ID, Link: link, Key: x.Key, To: 4096, VVer: 1, Ver: 1})
	}
	w.until("both replies", time.Second, func() bool { return len(got) == 2 })
	if got[wire.Reply] != link || got[wire.CancelReply] != link {
		t.Errorf("the replies name the links %v", got)
	}
}
