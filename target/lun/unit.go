package lun

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"petal/target/scsi"
)

// UnitConfig describes a logical unit.
type UnitConfig struct {
	Disk         Disk
	Reservations Reservations
	UUID         [16]byte // never changes; the serial number and the NAA identifier are derived from it
	Name         string   // for logs

	// Product is the product identification of INQUIRY, at most 16 bytes. It is the same on every node and path.
	// The default is the prefix "VDISK-" and ten digits of the UUID. The default differs between units, because
	// ESXi has been seen to treat units with equal product identifications as one.
	Product  string
	Revision string // product revision level, at most 4 bytes; default "1"

	// Reset is called when the unit is reset, which affects the nexuses of all nodes. After done(nil), no
	// command that any node issued to the disk before the call can take effect. Reset makes the other nodes
	// call ResetElsewhere(hard), and must not block. It may be nil if this is the only node.
	Reset func(hard bool, done func(error))

	// Ports describes a target port. Its first result is true if the port belongs to this node. Its second result
	// is true if all nodes agree that the port's node is down, in which case the nexuses at that port are
	// lost. A node that has come back is still reported as down until all nodes have agreed that it is up. If Ports
	// is nil, all ports belong to this node.
	Ports func(port uint16) (here, down bool)

	// Pacer may delay responses. If it is nil, none is delayed.
	Pacer Pacer

	// Copier is shared by the units between which initiators may copy. If it is nil, they can copy
	// only within this unit.
	Copier *Copier

	// Space calls done once, from any goroutine, with the space of the disk. Every node gets the
	// same figures. It does not block. If it is nil, the unit has no log page 0Ch.
	Space func(done func(Space))

	// AfterFunc starts timers. The default is time.AfterFunc.
	AfterFunc func(time.Duration, func())
}

// Vendor is the T10 vendor identification of all units.
const Vendor = "PETAL"

// Unit is one logical unit: a Disk with its identity, mode pages and reservations. It may belong
// to several Devices. It is safe for concurrent use.
type Unit struct {
	cfg     UnitConfig
	disk    Disk
	changes ClaimedDisk // the same disk
	block   uint64      // logical block length in bytes
	serial  string
	naa     [16]byte
	inquiry scsi.Inquiry

	reservations reservations
	gate         commandGate // counts the commands that have been checked but not yet issued to the disk
	closed       atomic.Bool
	measuring    atomic.Bool // set while WatchSpace waits for UnitConfig.Space

	mu        sync.Mutex // guards the fields below
	paths     map[*path]struct{}
	returning map[NexusID]int // for each nexus, the number of new sessions that are about to replace its old one
	lost      NexusID         // the holder of a RESERVE reservation whose last session here has ended
}

// NewUnit returns a logical unit. It fails if the disk's block length is neither 512 nor 4096, or if its size
// is not a positive multiple of the block length.
func NewUnit(cfg UnitConfig) (*Unit, error) {
	bs := cfg.Disk.BlockSize()
	if bs != 512 && bs != 4096 {
		return nil, fmt.Errorf("logical unit %s: block length %d is neither 512 nor 4096", cfg.Name, bs)
	}
	if size := cfg.Disk.Size(); size == 0 || size%uint64(bs) != 0 {
		return nil, fmt.Errorf("logical unit %s: size %d is not a positive multiple of %d", cfg.Name, size, bs)
	}
	if cfg.AfterFunc == nil {
		cfg.AfterFunc = func(d time.Duration, f func()) { time.AfterFunc(d, f) }
	}
	if cfg.Pacer == nil {
		cfg.Pacer = unpaced{}
	}
	if cfg.Ports == nil {
		cfg.Ports = func(uint16) (here, down bool) { return true, false }
	}
	if cfg.Copier == nil {
		cfg.Copier = NewCopier(CopierConfig{})
	}
	u := &Unit{
		cfg:       cfg,
		disk:      cfg.Disk,
		changes:   claimedDisk(cfg.Disk),
		block:     uint64(bs),
		serial:    hex.EncodeToString(cfg.UUID[:]),
		naa:       NAA(cfg.UUID),
		paths:     map[*path]struct{}{},
		returning: map[NexusID]int{},
	}
	cfg.Product = cmp.Or(cfg.Product, "VDISK-"+u.serial[:10])
	cfg.Revision = cmp.Or(cfg.Revision, "1")
	u.inquiry = scsi.Inquiry{Vendor: Vendor, Product: cfg.Product, Revision: cfg.Revision, ThirdPty: true}
	u.reservations.open(u, cfg.Reservations)
	u.releaseLost() // the holder may be a session of an earlier process
	cfg.Copier.units.Store(u.naa, u)
	return u, nil
}

// NAA derives an NAA IEEE Registered Extended identifier (SPC-4 7.8.5.6.5) from a UUID. The identifier
// consists of the NAA type 6h, the company identifier 02-50-45h, and the last 100 bits of the UUID. In the
// company identifier, 02h marks it as locally administered, and 50h 45h is "PE" in ASCII.
func NAA(uuid [16]byte) (naa [16]byte) {
	copy(naa[3:], uuid[3:])
	naa[0] = 0x60
	naa[1] = 0x25
	naa[2] = 0x04
	naa[3] = 0x50 | uuid[3]&0x0F
	return naa
}

// NAA returns the unit's world wide identifier, which VPD page 83h reports.
func (u *Unit) NAA() [16]byte { return u.naa }

// Serial returns the unit serial number, 32 hexadecimal digits.
func (u *Unit) Serial() string { return u.serial }

// Trouble returns the error that makes the unit unusable, or nil. A unit is unusable if its stored
// reservations cannot be read, because serving it could violate one. The unit keeps its LUN, because
// initiators treat a disk whose LUN disappears as permanently lost.
func (u *Unit) Trouble() error { return u.reservations.state.Load().unreadable }

// Close stops the unit from watching its reservations. Copy commands on other units can no longer use the
// unit afterwards.
func (u *Unit) Close() {
	u.closed.Store(true)
	u.cfg.Copier.units.CompareAndDelete(u.naa, u)
	u.cfg.Reservations.Watch(nil)
}

// PortsChanged notifies the unit that the result of UnitConfig.Ports may have changed. It does not block.
func (u *Unit) PortsChanged() { u.releaseLost() }

// CapacityChanged establishes the unit attention CAPACITY DATA HAS CHANGED for every nexus. The
// caller calls it when the disk's Size has changed.
func (u *Unit) CapacityChanged() { u.attend(attentionCapacityChanged) }

// ModeChanged establishes the unit attention MODE PARAMETERS CHANGED for every nexus. The caller
// calls it when the disk's WriteCache or ReadOnly has changed.
func (u *Unit) ModeChanged() { u.attend(attentionModeChanged) }

// attend establishes a unit attention on all paths.
func (u *Unit) attend(k attention) {
	for _, p := range u.allPaths() {
		p.attention.establish(k)
	}
}

func newPath(n *Nexus, u *Unit, lun uint16) *path {
	return &path{nexus: n, unit: u, number: lun, lun: scsi.EncodeLUN(lun)}
}

func (u *Unit) remember(p *path) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.paths[p] = struct{}{}
}

// forget removes a path, and releases its nexus' RESERVE reservation if the nexus is lost.
func (u *Unit) forget(p *path) {
	u.mu.Lock()
	delete(u.paths, p)
	u.recordLost(p.nexus.local)
	u.mu.Unlock()
	u.releaseLost()
}

func (u *Unit) allPaths() []*path {
	u.mu.Lock()
	defer u.mu.Unlock()
	list := make([]*path, 0, len(u.paths))
	for p := range u.paths {
		list = append(list, p)
	}
	return list
}

// blocks returns the capacity in logical blocks.
func (u *Unit) blocks() uint64 { return u.disk.Size() / u.block }
