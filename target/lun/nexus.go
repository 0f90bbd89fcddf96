package lun

import (
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"petal/target/scsi"
)

// NexusID identifies an I_T nexus: the initiator port (iSCSI name and ISID)
// and the target port (relative target port identifier).
type NexusID struct {
	Initiator string
	ISID      [6]byte
	Port      uint16
}

func (id NexusID) String() string {
	return fmt.Sprintf("%s,i,0x%x,port %d", id.Initiator, id.ISID, id.Port)
}

// NexusConfig describes a session to the device server.
type NexusConfig struct {
	Initiator  string // iSCSI name
	ISID       [6]byte
	TargetPort uint16 // relative target port identifier, unique in the cluster
	TPGT       uint16 // target portal group tag

	// Origin and LocalPort are zero unless another node has redirected the session to this node. Such a
	// session keeps its TargetPort on the other node. Origin is then the target port group of that node, and
	// LocalPort is the port of this node at which the host actually logged in.
	Origin, LocalPort uint16

	// Host is the address and the credentials with which the host logged in. It determines whether this session's
	// copy commands can use the units of the initiator's other sessions (see mayActFor). If Host is zero, copy
	// commands cannot use those units.
	Host Origin

	// AbortAll aborts all tasks of this nexus on a logical unit (the 8-byte LUN field), and calls done, from
	// any goroutine, when none can take effect any more. The device server calls it for task management
	// functions and reservation commands. It must not block. If a command of this nexus caused the abort,
	// AbortAll must not abort that command.
	//
	// If notify is set, the tasks end with status TASK ABORTED, and otherwise without a status. When another nexus
	// caused the abort, notify has the value of the TAS bit of the control mode page (SAM-5 5.3.1).
	AbortAll func(lun uint64, notify bool, done func())

	// Drop ends the session after another node has carried out a TARGET COLD RESET. It must not
	// block. It may be nil.
	Drop func()

	// Ending reports whether the session is closing. From then on the nexus gets no new units, because the
	// initiator may have lost its access, and its commands start no more changes. It must not block. It may be nil.
	Ending func() bool

	// Presence is the session's proof that the initiator is there. If it is nil, commands never wait for such proof.
	Presence *Presence
}

// holder returns the identity under which the nexus holds a unit by RESERVE. The port in this identity always
// belongs to this node, because only the node that owns the port detects the loss of a holder. A session that was
// redirected here therefore uses LocalPort. The identity of a redirected session must differ from that of a session
// that logged in at LocalPort directly, so holder appends a suffix to the initiator name that no real name can
// have.
func (c *NexusConfig) holder() NexusID {
	if c.LocalPort == 0 {
		return NexusID{Initiator: c.Initiator, ISID: c.ISID, Port: c.TargetPort}
	}
	return NexusID{Initiator: fmt.Sprintf("%s\x00%d", c.Initiator, c.TargetPort), ISID: c.ISID, Port: c.LocalPort}
}

// Nexus is an I_T nexus: one session's view of a Device. Begin is called by one goroutine at a
// time, in CmdSN order. The other methods may be called from any goroutine.
type Nexus struct {
	device *Device
	cfg    NexusConfig
	id     NexusID
	local  NexusID // see NexusConfig.holder

	// presentAge is the Claim.Renew of a change that is not divided. It is made once, so that a write allocates nothing.
	presentAge func() (time.Duration, error)

	copies copies
	// paths is replaced under device.mu, never modified.
	paths atomic.Pointer[map[uint16]*path]
}

// path is an I_T_L nexus: the state that a unit keeps for one initiator.
type path struct {
	nexus     *Nexus
	unit      *Unit
	number    uint16
	lun       uint64 // the 8-byte LUN field
	attention attentions
	access    atomic.Pointer[access]
	prevented atomic.Bool // PREVENT ALLOW MEDIUM REMOVAL
	threshold reportedThresholds
	removed   atomic.Bool // the nexus no longer has the unit
	changes   changeCount
}

// setUnit replaces the path of lun. The caller holds device.mu.
func (n *Nexus) setUnit(lun uint16, u *Unit) {
	paths := maps.Clone(*n.paths.Load())
	if old := paths[lun]; old != nil {
		if old.unit == u {
			return
		}
		n.device.remove(old)
		old.unit.forget(old)
		delete(paths, lun)
	}
	if u != nil && (n.cfg.Ending == nil || !n.cfg.Ending()) {
		p := newPath(n, u, lun)
		paths[lun] = p
		u.remember(p)
	}
	n.paths.Store(&paths)
}

// takeAttention removes and returns the next unit attention of the path. REPORTED LUNS DATA HAS
// CHANGED is reported once for all LUNs (SPC-4 7.8.7, LUICLR).
func (p *path) takeAttention() (s scsi.Sense, ok bool) {
	if s, ok = p.attention.take(); s.Code == scsi.CodeReportedLUNsChanged {
		p.nexus.knowsLUNs()
	} else if s.Code == scsi.CodeSoftThreshold {
		s.Info, s.HasInfo = uint64(p.threshold.offset.Load()), true
	}
	return s, ok
}

// knowsLUNs clears REPORTED LUNS DATA HAS CHANGED on every LUN of the nexus.
func (n *Nexus) knowsLUNs() {
	for _, p := range *n.paths.Load() {
		p.attention.clear(attentionLUNsChanged)
	}
}

func (n *Nexus) ID() NexusID { return n.id }

// EndCopies stops the copies that use the nexus, whichever session began them, and prevents new copies from using
// the nexus. It calls done, from any goroutine, when the copies have ended. It does not block.
func (n *Nexus) EndCopies(done func()) { n.copies.close(done) }

// Detach ends the nexus. Call it after the session and its last command have ended. lost means that the
// session ended without a logout, which is an I_T nexus loss event (SAM-5 6.3.4) and is reported when the
// initiator returns. In either case the nexus' RESERVE reservations are released.
//
// Detach first stops the copies that use the nexus and waits for them. It reports whether any of them ended
// with an unknown outcome, because a background copy has no Command through which to report that.
func (n *Nexus) Detach(lost bool) (inDoubt bool) {
	ended := make(chan struct{})
	n.EndCopies(func() { close(ended) })
	<-ended
	n.device.detach(n, lost)
	return n.copies.inDoubt.Load()
}
