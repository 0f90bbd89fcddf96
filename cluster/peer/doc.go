// Package peer connects the servers of a cluster: four TCP connections for each pair, mutual
// TLS, framing, flow control by credits, and reports of which servers are connected. It owns
// goroutines, sockets and timers, and knows nothing of links, bricks or raft. The handler
// interprets the messages.
//
//	               Send (never waits)
//	                     |
//	queue --> writer ----+---- connection ----> reader --> Handler.Receive
//	(bounded)  writev, or one copy into TLS       4 KiB: from the buffer
//	           whatever is queued goes            64 KiB: straight into slab memory
//
// The server with the higher id dials. Ids grow with time, so a newcomer dials those whose
// addresses it got when it joined. A server can therefore be reached although nobody knows its
// address, even if it was down while the cluster changed. Only one side dials, because then
// sessions have one numbering, and no rule is needed for two servers that dial each other at
// once.
//
// The connections of a pair form two bundles. Each bundle is up as a whole or not at all:
//
//	data   replicate, request, background   Handler.Up and Down report it
//	raft   raft                             best effort, reports nothing
//
// Raft and leases are separate because they must go on when data are stuck: a broken or jammed
// data connection must cost a link one of its members, not a server its lease. The data classes
// fail together, because then everything that was in flight between two servers is lost at one
// moment, which both are told.
//
//	        Hello (higher session)               all three Ready
//	idle ------------------------> forming ------------------------> up
//	  ^                               | timeout, any loss             | any loss
//	  |       goroutines have ended;  v                               v
//	  '------ Down, if it was up --- closing <------------------------'
//
// A bundle leaves closing only when every message that it delivered has been handled (Receive
// returned), and a Hello of a new session or incarnation waits for that. So no message of a
// peer's earlier incarnation is handled after its new one has begun (R13). A Hello names the
// cluster, both servers, the incarnation and the session (R1). With TLS, the certificate must
// name the same cluster and server.
//
// Order is kept within each class while a bundle is up. Nothing is lost silently: a message that
// Send accepted is delivered, or Down is called. A peer that takes so little that its queue
// fills up is disconnected.
//
// A TLS key encrypts at most 256 GiB (RFC 8446 section 5.5). Package crypto/tls answers a key
// update, but never asks for one. So when a connection has carried that much, its bundle ends,
// and the next one, with new keys, is dialled at once.
//
// Age (R13). Each side sends pings. A Pong returns the ping's time t0 and the other side's time
// r, which is later than t0. So t0 - r is a lower bound of the difference between the two
// clocks. The tightest bound is the greatest of those seen, lowered by 2 % of the time since
// then because clocks drift. It makes Message.Age an upper bound: a message is never taken to be
// younger than it is. The smallest one-way delay seen would be as cheap, but is wrong for as
// long as every message is late.
//
// The rules R1 to R14 are in docs/internals/protocol.md.
package peer
