package peer

import (
	"encoding/binary"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"petal/cluster/wire"
	"petal/placement"
)

// greeting is the body of Hello and Welcome. It identifies the sender (R1). It is little-endian:
//
//	 0 16  cluster
//	16  4  from: the sender
//	20  4  to: the intended receiver
//	24  8  incarnation of the sender; 0 until raft has assigned one
//	32  8  session: an increasing number, chosen by the dialling node
//	40  1  class of the connection
//	41  1  lowest and
//	42  1  highest message version that the sender understands
//	43  1  refusal: why the connection is refused; 0 in a Hello
//	44  4  window: maximum unhandled bytes that the sender accepts
//	48  1  length of the release
//	49  n  release of the sender's program
//	    1  length of the address
//	    n  address at which to dial the sender, host:port; empty: unknown
//	    8  generation of the sender's machine; omitted if 0, because petal 0.2 rejects it
//
// Two more fields are in the Code of the message, which petal 0.1 and 0.2 ignore and send as zero:
//
//	bits 0-3  extra: the width that the sender offers, minus one
//	bits 4-7  index of the connection within its class; 0 in a Welcome
type greeting struct {
	Cluster     [16]byte
	From, To    placement.NodeID
	Incarnation uint64
	Session     uint64
	Class       wire.Class
	Least, Most uint8
	Refusal     refusal
	Window      uint32
	Release     string
	Addr        string
	Generation  uint64
	Extra       uint8
	Index       uint8
}

const (
	greetingSize  = 49 // without release and address
	releaseMax    = 64
	advertisedMax = 255
	greetingMax   = greetingSize + releaseMax + 1 + advertisedMax + 8
)

// refusal is the reason for refusing a Hello.
type refusal uint8

const (
	welcome          refusal = 0
	otherCluster     refusal = 1
	otherNode        refusal = 2 // the Hello is addressed to another node, or the certificate belongs to another node
	oldIncarnation   refusal = 3
	oldSession       refusal = 4
	unknownNode      refusal = 5 // the sender is not a member, as far as the receiver knows
	notStarted       refusal = 6 // the receiver has no incarnation yet
	otherVersion     refusal = 7
	wrongDirection   refusal = 8
	busy             refusal = 9  // messages of the previous session are still being handled
	duplicateProcess refusal = 10 // another process is already connected as the same node
	refusalsKnown            = 11
)

var refusalNames = [refusalsKnown]string{
	welcome:          "welcome",
	otherCluster:     "belongs to another cluster",
	otherNode:        "is another node",
	oldIncarnation:   "has seen a later start of this node",
	oldSession:       "has a newer connection",
	unknownNode:      "does not know this node as a member",
	notStarted:       "has not started yet",
	otherVersion:     "has no protocol version in common with this node",
	wrongDirection:   "dials this connection itself and does not accept it",
	busy:             "is still busy with the previous connection",
	duplicateProcess: "is connected to another process that runs as this node",
}

func (r refusal) String() string {
	if r < refusalsKnown {
		return refusalNames[r]
	}
	return fmt.Sprintf("refuses for reason %d", uint8(r))
}

func (r refusal) Error() string { return r.String() }

// message returns the Hello or Welcome that carries the greeting.
func (g *greeting) message(kind wire.Kind, sent, at time.Duration) *wire.Message {
	return &wire.Message{Kind: kind, Code: g.Index<<4 | g.Extra, Sent: sent, At: at, Body: g.append(nil)}
}

// greetingOf returns the greeting in a Hello or Welcome.
func greetingOf(m *wire.Message) (greeting, error) {
	g, err := parseGreeting(m.Body)
	g.Index, g.Extra = m.Code>>4, m.Code&15
	return g, err
}

func (g *greeting) append(b []byte) []byte {
	le := binary.LittleEndian
	b = append(b, g.Cluster[:]...)
	b = le.AppendUint32(b, uint32(g.From))
	b = le.AppendUint32(b, uint32(g.To))
	b = le.AppendUint64(b, g.Incarnation)
	b = le.AppendUint64(b, g.Session)
	b = append(b, byte(g.Class), g.Least, g.Most, byte(g.Refusal))
	b = le.AppendUint32(b, g.Window)
	release := g.Release[:min(len(g.Release), releaseMax)]
	b = append(b, byte(len(release)))
	b = append(b, release...)
	addr := g.Addr
	if len(addr) > advertisedMax {
		addr = "" // a truncated address would be wrong
	}
	b = append(b, byte(len(addr)))
	b = append(b, addr...)
	if g.Generation != 0 {
		b = le.AppendUint64(b, g.Generation)
	}
	return b
}

// parseGreeting decodes the output of greeting.append, and rejects anything else.
func parseGreeting(b []byte) (g greeting, err error) {
	if len(b) <= greetingSize || b[48] > releaseMax || len(b) <= greetingSize+int(b[48]) {
		return g, fmt.Errorf("%w: the greeting has an invalid length (%d bytes)", wire.ErrCorrupt, len(b))
	}
	release, rest := b[greetingSize:greetingSize+int(b[48])], b[greetingSize+int(b[48]):]
	le := binary.LittleEndian
	var generation uint64
	if end := 1 + int(rest[0]); len(rest) == end+8 && le.Uint64(rest[end:]) != 0 {
		rest, generation = rest[:end], le.Uint64(rest[end:])
	}
	if len(rest) != 1+int(rest[0]) {
		return g, fmt.Errorf("%w: the greeting has an invalid length (%d bytes)", wire.ErrCorrupt, len(b))
	}
	g = greeting{
		Cluster: [16]byte(b), From: placement.NodeID(le.Uint32(b[16:])), To: placement.NodeID(le.Uint32(b[20:])),
		Incarnation: le.Uint64(b[24:]), Session: le.Uint64(b[32:]), Class: wire.Class(b[40]),
		Least: b[41], Most: b[42], Refusal: refusal(b[43]), Window: le.Uint32(b[44:]), Release: string(release), Addr: string(rest[1:]),
		Generation: generation,
	}
	bad := strings.ContainsFunc(g.Release+g.Addr, func(r rune) bool { return r < ' ' || r == 0x7f || r == utf8.RuneError })
	if g.From == 0 || g.To == 0 || g.Class >= wire.Classes || g.Least > g.Most || bad {
		return g, fmt.Errorf("%w: invalid greeting from node %d to node %d on the connection for %v", wire.ErrCorrupt, g.From, g.To, g.Class)
	}
	return g, nil
}
