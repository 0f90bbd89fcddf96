// Package peer connects the nodes of a cluster. It provides four to ten TCP connections for each pair of nodes,
// mutual TLS, framing, credit-based flow control, and notification of connection changes. It owns goroutines,
// sockets and timers, and knows nothing about links, bricks or raft. The Handler interprets the messages.
//
//	               Send (never blocks)
//	                     |
//	queue --> writer ----+---- connection ----> reader --> Handler.Receive
//	(bounded)  writev, or one copy into TLS       4 KiB: from the buffer
//	           batches all queued messages        64 KiB: straight into slab memory
//
// The node with the higher ID dials. IDs increase over time, so a new node dials the nodes whose addresses it
// received when it joined. The older nodes need not know the new node's address, so the new node can connect even
// to a node that was down during the join. Because only one side dials, no rule is needed for simultaneous dials.
//
// The connections of a pair form two bundles. Each bundle is up or down as a whole. Each attempt to bring a
// bundle up starts a new session, which the dialling node numbers. The bundles are:
//
//	data   replicate, request, background   reported by Handler.Up and Down
//	raft   raft                             best effort, not reported
//
// Raft and lease traffic has a separate bundle because it must continue when data traffic is stalled. A
// broken or congested data connection may cause a member to be excluded from a link, but must not cause a
// node to lose its lease. The data connections fail together, so that all messages in flight between
// two nodes are lost at the same moment, and both nodes are notified of it.
//
//	        Hello (higher session)               all are Ready
//	idle ------------------------> forming ------------------------> up
//	  ^                               | timeout, any loss             | any loss
//	  |      goroutines have exited;  v                               v
//	  '------ Down, if it was up --- closing <------------------------'
//
// A bundle leaves the state "closing" only after Receive has returned for every message that it delivered. A
// Hello for a new session or incarnation waits until then. No message from a peer's earlier incarnation is
// therefore handled after its new incarnation has connected (R13). A Hello names the cluster, both nodes, the
// incarnation and the session (R1). With TLS, the certificate must name the same cluster and node.
//
// Between large machines, the classes replicate and request each have several connections (width.go). All
// messages of a link use the same connection of their class (R3).
//
// The messages of a connection stay in order while the bundle is up. Nothing is lost silently: if Send accepts a
// message, either it is delivered or Down is called. A peer that reads so slowly that its queue fills up is
// disconnected.
//
// A TLS key encrypts at most 256 GiB (RFC 8446 section 5.5). Package crypto/tls answers key updates but never
// requests one. When a connection reaches that limit, its bundle is therefore closed and immediately
// redialled with new keys.
//
// The age of a message (R13) is estimated without synchronized clocks. Each side sends pings. The Pong
// carries the ping's send time t0, on this node's clock, and the time r at which the peer answered, on the
// peer's clock. Let the offset be the amount by which this node's clock is ahead of the peer's. When the peer
// answered, this node's clock showed at least t0, so t0 - r is a lower bound on the offset.
// The reader uses the highest bound seen, reduced by 2 % of the time since its measurement to allow for
// drift. This makes Message.Age an upper bound: a message is never considered younger than it is. The usual
// alternative is to assume that the fastest message seen so far took no time. That method costs the same, but it
// underestimates the age if every message is delayed.
//
// The rules R1 to R14 are in docs/internals/protocol.md.
package peer
