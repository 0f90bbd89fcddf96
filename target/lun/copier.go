package lun

import (
	"cmp"
	"crypto/rand"
	"net/netip"
	"sync"
	"time"

	"petal/target/scsi"
)

// The copy commands (docs/offload.md) are in these files:
//
//	copier.go    what all units of a node share; which units an initiator may name
//	copyjob.go   the life of a copy: its start, its end, its result, and who stops it
//	copydata.go  moving the data, piece by piece
//	copymap.go   references in place of data
//	xcopy.go     EXTENDED COPY
//	token.go     POPULATE TOKEN and WRITE USING TOKEN

// A copy goes in pieces of copyPiece bytes. One copy has up to copyWidth of them under way, and
// all copies of a node together copySlots. A piece borrows its length twice, to read and to write.
const (
	copyPiece = 2 << 20
	copyWidth = 4
	copySlots = 16
)

var copyLimits = scsi.CopyLimits{
	Devices: 8, Segments: 8, SegmentBytes: 32 << 20, Concurrent: 128,
	Ranges: tokenRanges, TokenBytes: tokenPieces * copyPiece, TimeoutDefault: 60, TimeoutMax: 3600,
}

// copyListMax is the longest parameter list of a copy command that is accepted.
const copyListMax = 16 << 10

// CopierConfig configures a Copier. The zero value suits a node that is alone.
type CopierConfig struct {
	// Key returns the secret that authenticates tokens. All nodes that serve the same units need the
	// same one. When it changes, older tokens become invalid. It must not block. The default is a
	// random key.
	Key func() [32]byte

	// Window is how long a copy may begin reads and writes after its initiator has last asked for
	// it. After that, the initiator may have given up this path without the node knowing. The
	// default is 3 s, which lets a command end within the 4 s that Windows allows.
	Window time.Duration

	// Mapper copies by map. Without one, all data are copied.
	Mapper Mapper
}

// Copier is the copy manager of a node. Copies are possible between the units that share one, and
// it limits the memory and the disk operations of all of them together. It is safe for concurrent
// use.
type Copier struct {
	cfg   CopierConfig
	slots chan struct{} // has an element for each piece that is under way
	units sync.Map      // NAA identifier -> *Unit
}

// NewCopier makes a copy manager, for UnitConfig.Copier.
func NewCopier(cfg CopierConfig) *Copier {
	if cfg.Key == nil {
		var key [32]byte
		rand.Read(key[:]) // never fails
		cfg.Key = func() [32]byte { return key }
	}
	cfg.Window = cmp.Or(cfg.Window, 3*time.Second)
	return &Copier{cfg: cfg, slots: make(chan struct{}, copySlots)}
}

// Origin is what a login has shown of a host, beyond the name that the host claims.
type Origin struct {
	Address     netip.Addr
	Credentials [32]byte // a hash of the CHAP user and secret; zero without CHAP
}

// speaksFor reports whether n may use what other sees. That is so if n has shown all that other
// had to show at its login. The name alone would prove nothing: anybody can claim it at a target
// without CHAP.
func (n *Nexus) speaksFor(other *Nexus) bool {
	own, its := n.cfg.Host, other.cfg.Host
	return n.id.Initiator == other.id.Initiator && own.Address.IsValid() && own.Address == its.Address &&
		(its.Credentials == [32]byte{} || its.Credentials == own.Credentials)
}

// reach returns the path by which a command that came by p may use the unit with an NAA
// identifier, or nil. If the nexus sees the unit, it is the nexus' own path. Otherwise it is that
// of another session of the same host at this node, if possible one that reservations allow the
// access.
func (p *path) reach(naa [16]byte, class scsi.Conflict) (found *path) {
	if naa == p.unit.naa {
		return p
	}
	known, ok := p.unit.cfg.Copier.units.Load(naa)
	if !ok {
		return nil
	}
	for _, q := range known.(*Unit).allPaths() {
		switch {
		case !q.present():
		case q.nexus == p.nexus:
			return q
		case p.nexus.speaksFor(q.nexus) && (found == nil || !found.allows(class)):
			found = q
		}
	}
	return found
}

// present reports whether the nexus still sees the unit by this path.
func (p *path) present() bool { return p.nexus.path(p.lun) == p }
