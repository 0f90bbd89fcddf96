// Package peer connects the nodes of a cluster. It provides four TCP connections for each pair of nodes,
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
// received when it joined. It can therefore connect to a node that does not know its address, even one that
// was down while the membership changed. Because only one side dials, sessions have a single numbering, and
// no rule is needed for simultaneous dials.
//
// The connections of a pair form two bundles. Each bundle is up or down as a whole:
//
//	data   replicate, request, background   reported by Handler.Up and Down
//	raft   raft                             best effort, not reported
//
// Raft and lease traffic has a separate bundle because it must continue when data traffic is stalled: a
// broken or congested data connection may cost a link one of its members, but must not cost a node its lease.
// The data classes fail together, so that all messages in flight between two nodes are lost at a single
// point, of which both nodes are notified.
//
//	        Hello (higher session)               all three Ready
//	idle ------------------------> forming ------------------------> up
//	  ^                               | timeout, any loss             | any loss
//	  |      goroutines have exited;  v                               v
//	  '------ Down, if it was up --- closing <------------------------'
//
// A bundle leaves closing only after Receive has returned for every message that it delivered, and a Hello
// for a new session or incarnation waits until then. No message from a peer's earlier incarnation is
// therefore handled after its new incarnation has connected (R13). A Hello names the cluster, both nodes, the
// incarnation and the session (R1). With TLS, the certificate must name the same cluster and node.
//
// Messages within a class stay in order while the bundle is up. Nothing is lost silently: if Send accepts a
// message, either it is delivered or Down is called. A peer that reads so slowly that its queue fills up is
// disconnected.
//
// A TLS key encrypts at most 256 GiB (RFC 8446 section 5.5). Package crypto/tls answers key updates but never
// requests one. When a connection reaches that limit, its bundle is therefore closed and immediately
// redialled with new keys.
//
// Message age (R13). Each side sends pings. A Pong returns the ping's send time t0 and the peer's clock
// reading r, which was taken after t0. So t0 - r is a lower bound on the offset between the two clocks. The
// reader uses the highest bound seen, reduced by 2 % of the time since its measurement to allow for drift.
// This makes Message.Age an upper bound: a message is never considered younger than it is. Using the smallest
// observed one-way delay would be as cheap, but is wrong for as long as every message is delayed.
//
// The rules R1 to R14 are in docs/internals/protocol.md.
package peer
