package peer

import (
	"runtime"

	"petal/cluster/wire"
)

// One goroutine decrypts and handles everything that a connection delivers, which limits a connection to the speed of
// one core. The classes that carry the data of hosts may therefore have several connections (wire.Class.ByLink). Their
// number in each such class is the session's width. Each node offers a width in its greetings, and the session uses the
// lower offer. The dialling node opens the first connection of a class, and the others once it knows the answer.

const (
	widthMax        = 4
	connsPerPeerMax = 2*widthMax + 2 // with those for background work and raft

	// coresPerWidth is the number of cores that one connection in each of two classes can keep busy, because each
	// connection has a reader and a writer. On fewer cores, more connections would only make the batches smaller.
	coresPerWidth = 4
)

func widthDefault() int { return max(runtime.GOMAXPROCS(0)/coresPerWidth, 1) }

// agreedWidth returns the width of a session with the sender of a greeting.
func (o *Options) agreedWidth(g *greeting) int { return min(o.Width, 1+int(g.Extra)) }

// connections returns the number of connections that the session has in a class.
func (s session) connections(class wire.Class) int {
	if class.ByLink() {
		return s.width
	}
	return 1
}

// connsByClass returns the connections of a session, ordered by class and index. It returns false if some are missing.
// conns must have no duplicates.
func connsByClass(s session, classes []wire.Class, conns []*conn) (table [wire.Classes][]*conn, complete bool) {
	missing := -len(conns)
	for _, class := range classes {
		table[class] = make([]*conn, s.connections(class))
		missing += len(table[class])
	}
	for _, c := range conns {
		table[c.class][c.index] = c
	}
	return table, missing == 0
}
