package metatest

import (
	"bytes"
	"flag"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/disks"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/placement"
)

// The random commands are the same in every run, unless -rapid.seed is given, so that only a change can make
// a test fail.
func init() { flag.Set("rapid.seed", "1") }

// Drawn generates mostly valid commands from few names, so that they interact.
type Drawn struct{ T *rapid.T }

// N draws a number from lo to hi.
func (d Drawn) N(lo, hi int, label string) int { return rapid.IntRange(lo, hi).Draw(d.T, label) }

func (d Drawn) bool(label string) bool { return rapid.Bool().Draw(d.T, label) }

func (d Drawn) id() []byte { return append(make([]byte, 15), byte(d.N(0, 5, "id"))) }

// Disk draws the name of a disk.
func (d Drawn) Disk() string { return fmt.Sprintf("d%d", d.N(0, 3, "disk")) }

func (d Drawn) target() string { return fmt.Sprintf("iqn.2026-11.petal:t%d", d.N(0, 2, "target")) }

func (d Drawn) acl() []string { return [][]string{nil, {"iqn.2026-11.host:a"}}[d.N(0, 1, "acl")] }

func (d Drawn) hash() []byte { return append(make([]byte, 31), byte(d.N(0, 2, "hash"))) }

// link picks a link, usually an existing one, and its version.
func (d Drawn) link(s *meta.State) (gmap, position uint32, ver uint64) {
	all := s.Links()
	if len(all) == 0 || d.N(0, 9, "foreign") == 0 {
		return uint32(d.N(0, 3, "gmap")), uint32(d.N(0, 9, "position")), uint64(d.N(0, 3, "ver"))
	}
	l := all[d.N(0, len(all)-1, "link")]
	return l.GMap, l.Position, s.Link(l).Ver - uint64(d.N(0, 9, "old")/9)
}

// Command draws a command about disks, nodes, links, upkeep or locks.
func (d Drawn) Command(s *meta.State) *metapb.Command {
	c := d.DiskCommand(s)
	if d.N(0, 2, "cluster") > 0 {
		c = d.serverCommand()
		if d.N(0, 2, "links") > 0 {
			c = d.LinkCommand(s)
		}
	}
	if d.N(0, 4, "upkeep") == 0 {
		c = d.upkeepCommand(s)
	}
	if d.N(0, 9, "locks") == 0 {
		c = d.lockCommand(s)
	}
	c.UnixMs = int64(d.N(0, 5000, "unix"))
	return c
}

func (d Drawn) snapshot() string { return fmt.Sprintf("s%d", d.N(0, 2, "snapshot")) }

// DiskCommand draws a command about disks, snapshots or targets.
func (d Drawn) DiskCommand(s *meta.State) *metapb.Command {
	lun := uint32(d.N(0, 3, "lun"))
	switch d.N(0, 17, "kind") {
	case 0, 1, 2:
		c := &metapb.CreateDisk{Id: d.id(), Name: d.Disk(), Size: uint64(d.N(0, 9, "size")) * 512, BlockSize: 512, Lun: lun, AutoLun: d.bool("auto"),
			Scheme: []string{"", "stripe", "mirror", "mirror3", "raid9", "parity:2+1", "parity:2+2"}[d.N(0, 6, "scheme")]}
		if d.bool("export") {
			c.Target, c.Acl = d.target(), d.acl()
		}
		if d.bool("clone") {
			c.FromDisk, c.FromSnapshot = d.Disk(), d.snapshot()
		}
		if c.Copy = d.N(0, 2, "copy") == 0; c.Copy {
			c.FromDisk, c.Replaces = d.Disk(), d.bool("replaces")
		}
		return meta.Command(c)
	case 3:
		return meta.Command(&metapb.UpdateDisk{Name: d.Disk(), Size: proto.Uint64(uint64(d.N(0, 9, "size")) * 512), AllowShrink: d.bool("shrink")})
	case 4:
		return meta.Command(&metapb.DeleteDisk{Name: d.Disk(), InUse: d.bool("in use"), Snapshots: d.bool("snapshots")})
	case 11, 12:
		return meta.Command(&metapb.Hold{Cut: d.id(), Disks: [][]byte{d.id(), d.id()}[:d.N(0, 2, "disks")], Reads: d.bool("reads")})
	case 13, 14, 15:
		c := &metapb.Cut{Cut: d.id(), HoldOn: d.N(0, 3, "on") == 0}
		all := s.AllDisks()
		slices.SortFunc(all, func(a, b *disks.Disk) int { return bytes.Compare(a.ID[:], b.ID[:]) })
		for _, id := range all {
			x := &metapb.CutDisk{Disk: id.ID[:], Snapshot: []string{"", d.snapshot()}[d.N(0, 1, "named")]}
			if d.N(0, 3, "back") == 0 {
				x.BackTo = d.snapshot()
			}
			x.Replica = metapb.ReplicaRule(max(0, d.N(-6, 3, "replica")))
			for _, to := range s.Disks() {
				if id.Held && s.CheckSwitch(id, to) == nil && d.bool("become") {
					x.Become = to.ID[:]
				}
			}
			c.Disks = append(c.Disks, x)
		}
		for _, g := range s.GMaps() {
			c.Versions = append(c.Versions, &metapb.GMapVersions{Gmap: g.ID, Sum: s.Versions(g.ID) - uint64(d.N(0, 9, "old")/9)})
		}
		return meta.Command(c)
	case 16:
		if d.bool("release") {
			return meta.Command(&metapb.ReleaseHold{Cut: d.id()})
		}
		if d.bool("fold") {
			for _, f := range s.Families() {
				for _, x := range s.Merges(f) {
					return meta.Command(&metapb.MergeEpoch{Family: uint32(x.Family), Into: uint32(x.Into), From: uint32(x.From)})
				}
			}
		}
		if d.bool("replicate") {
			return d.replicateCommand()
		}
		return meta.Command(&metapb.DeleteSnapshot{Disk: d.Disk(), Name: d.snapshot()})
	case 17:
		c := &metapb.StepCopy{Disk: d.id(), Begin: d.bool("begin"), Whole: d.bool("whole"), Pass: uint32(d.N(0, 3, "pass")), At: uint64(d.N(0, 9, "at")) * 512}
		if all := s.Copies(); len(all) > 0 {
			c.Disk, c.Run = all[0].ID[:], all[0].Copy.Run-uint64(d.N(0, 9, "old")/9)
		}
		if c.Pass == 3 && c.Begin { // the pass is irrelevant to such a step
			report := &metapb.CopyVerified{Disk: c.Disk, Position: uint32(c.At / 512), Ver: 1, Damaged: c.Whole}
			if all := s.Copies(); len(all) > 0 && len(s.Unverified(all[0])) > 0 && c.At > 0 { // a switch needs all links
				link := s.LinkInfo(s.Unverified(all[0])[0])
				report.Position, report.Ver, report.Filling = link.ID.Position, link.Ver, uint32(link.Filling)
			}
			return meta.Command(report)
		}
		return meta.Command(c)
	case 5:
		return meta.Command(&metapb.CreateTarget{Name: d.target()})
	case 6:
		return meta.Command(&metapb.DeleteTarget{Name: d.target()})
	case 7:
		return meta.Command(&metapb.MapLun{Target: d.target(), Disk: d.Disk(), Number: lun, Auto: d.bool("auto"), Make: d.bool("make"), Acl: d.acl()})
	case 8:
		return meta.Command(&metapb.UnmapLun{Target: d.target(), Number: lun, InUse: d.bool("in use")})
	case 9:
		return meta.Command(&metapb.SwapReservation{Disk: d.id(), Version: uint64(lun), Value: []byte{byte(lun)}, Revokes: d.bool("revokes")})
	}
	return meta.Command(&metapb.FamilyFreed{Family: uint32(d.N(1, 6, "family")), Holder: uint32(d.N(0, 5, "server")),
		Epoch: uint32(max(0, d.N(-3, 5, "node")))})
}

func (d Drawn) lockCommand(s *meta.State) *metapb.Command {
	seconds := uint64(d.N(0, 3, "seconds"))
	switch d.N(0, 6, "lock") {
	case 0:
		return meta.Command(&metapb.SetAutoLock{Disk: d.Disk(), ForS: seconds})
	case 1:
		return meta.Command(&metapb.RecordRewrites{Disk: d.id(), Revision: seconds / 2, Alarm: "much", Dismiss: d.bool("dismiss")})
	case 2:
		return meta.Command(&metapb.Schedule{Name: "plan", Disks: [][]byte{d.id()}, EveryS: 60, Last: 1, LockS: seconds})
	case 3:
		return s.Clock().Advance(disks.MaxClockStep)
	}
	return meta.Command(&metapb.LockSnapshot{Disk: d.Disk(), Name: d.snapshot(), ForS: seconds})
}

func (d Drawn) replicateCommand() *metapb.Command {
	switch d.N(0, 4, "replication") {
	case 0:
		return meta.Command(&metapb.RemoveReplication{Disk: d.id()})
	case 1:
		return meta.Command(&metapb.NoteReplicated{Disk: d.id(), EncryptedToken: []byte{1},
			Now: &metapb.Replicated{Sent: d.id(), SentMs: 5, Sending: d.id(), Failed: []string{"", "why"}[d.N(0, 1, "failed")]}})
	}
	c := &metapb.Replication{To: []string{"there"}, EncryptedToken: []byte{1}, EveryS: uint64(d.N(0, 1, "every") * 60), Keep: uint32(d.N(0, 3, "keep"))}
	c.Class, c.SealedClass = []string{"", "ssd"}[d.N(0, 1, "class")], []string{"", "hdd"}[d.N(0, 1, "sealed class")]
	for i := range d.N(1, 3, "disks") {
		c.Disks, c.Names = append(c.Disks, d.id()), append(c.Names, fmt.Sprint("r", i))
	}
	return meta.Command(c)
}

func (d Drawn) serverCommand() *metapb.Command {
	server := uint32(d.N(1, 5, "server"))
	switch d.N(0, 15, "kind") {
	case 15:
		return meta.Command(&metapb.BrickSequences{Node: server, Incarnation: uint64(d.N(0, 4, "incarnation")),
			Bricks: []*metapb.BrickSequence{{Id: d.id(), Sequence: uint64(d.N(0, 3, "sequence"))}}})
	case 13:
		return meta.Command(&metapb.Access{Name: d.Disk(), Role: "viewer", Hash: d.hash(), Authority: d.hash(), ExpiresMs: int64(d.N(0, 6000, "expires"))})
	case 14:
		return meta.Command(&metapb.RemoveAccess{Name: d.Disk()})
	case 0, 1:
		return meta.Command(&metapb.Start{Node: server, Bricks: [][]byte{d.id()}, Release: uint32(d.N(1, 3, "release")), AcceptLoss: d.bool("loss"),
			HasWitness: d.bool("witness"), Witnessed: uint64(d.N(0, 6, "witnessed"))})
	case 2, 3:
		c := &metapb.Join{Name: fmt.Sprintf("n%d", d.N(1, 6, "name")), Release: change.Release, Kind: metapb.NodeKind(d.N(0, 1, "kind")),
			Site: fmt.Sprint(d.N(0, 2, "site")), Addresses: []string{fmt.Sprintf("h%d", d.N(1, 6, "addr"))}}
		if d.bool("token") {
			c.TokenHash = d.hash()
		}
		return meta.Command(c)
	case 4:
		return meta.Command(&metapb.Leave{Name: fmt.Sprintf("n%d", d.N(1, 6, "name"))})
	case 5:
		return meta.Command(&metapb.Confirm{Node: server, Incarnation: uint64(d.N(0, 4, "incarnation"))})
	case 6:
		return meta.Command(&metapb.CreateToken{Hash: d.hash(), ExpiresMs: int64(d.N(0, 6000, "expires")), Uses: uint32(d.N(0, 2, "uses"))})
	case 7:
		c := &metapb.SetCA{Certificate: d.hash(), EncryptedKey: d.id()}
		if d.bool("replaces") {
			c.Replaces, c.FormerKeys = d.hash(), d.id()
			for id := range uint32(d.N(0, 5, "members")) {
				c.Keys = append(c.Keys, &metapb.NodeKey{Node: id + 1, Public: []byte{byte(id + 1)}, Wrapped: d.id()})
			}
		}
		return meta.Command(c)
	case 8:
		return meta.Command(&metapb.UpdateNode{Node: server, PublicKey: []byte{byte(server)},
			Name: []string{"", fmt.Sprintf("n%d", d.N(1, 6, "name"))}[d.N(0, 1, "renames")]})
	case 9:
		return meta.Command(&metapb.Drain{Name: fmt.Sprintf("n%d", d.N(1, 6, "name")), Off: d.bool("off")})
	case 11:
		return meta.Command(&metapb.Maintain{Name: fmt.Sprintf("n%d", d.N(1, 6, "name")), Off: d.bool("off")})
	case 10:
		return meta.Command(&metapb.Rebalance{Off: d.bool("off"), Now: d.bool("now"), Done: d.bool("done")})
	}
	return meta.Command(&metapb.Reopen{Node: server, Incarnation: uint64(d.N(0, 4, "incarnation"))})
}

// LinkCommand draws a command about the members of a link.
func (d Drawn) LinkCommand(s *meta.State) *metapb.Command {
	gmap, position, ver := d.link(s)
	member := uint32(d.N(0, 3, "member"))
	switch d.N(0, 13, "kind") {
	case 13:
		return meta.Command(&metapb.Diverged{Gmap: gmap, Position: position, Ver: ver, Member: member, Lost: d.bool("loss")})
	case 0, 1:
		return meta.Command(&metapb.Reconfigure{
			Links: []*metapb.LinkChange{{Gmap: gmap, Position: position, Ver: ver, InSync: uint32(d.N(0, 15, "insync")), Head: member, Reason: "x"}},
			Down:  []uint32{uint32(d.N(0, 5, "down"))}, Up: []uint32{uint32(d.N(0, 5, "up"))}})
	case 2:
		return meta.Command(&metapb.Fence{Gmap: gmap, Position: position, Ver: ver, Member: member, Lift: d.bool("lift")})
	case 3:
		return meta.Command(&metapb.FenceConfirm{Gmap: gmap, Position: position, Ver: ver, Member: member})
	case 4, 5:
		return meta.Command(&metapb.Rejoined{Gmap: gmap, Position: position, Ver: ver, Member: member})
	case 6:
		return meta.Command(&metapb.Filled{Gmap: gmap, Position: position, Member: member, Incarnation: uint64(d.N(0, 4, "incarnation"))})
	case 7:
		return meta.Command(&metapb.ForceLink{Gmap: gmap, Position: position, Member: member, AcceptLoss: d.bool("loss"),
			Over: []uint32{1, 2, 3}[:d.N(0, 3, "over")], Who: "root"})
	}
	switch server := uint32(d.N(1, 5, "server")); d.N(0, 4, "move") {
	case 0, 1:
		return meta.Command(&metapb.AddMember{Gmap: gmap, Position: position, Ver: ver, Node: server})
	case 2, 3:
		return meta.Command(&metapb.DropMember{Gmap: gmap, Position: position, Ver: ver, Node: server})
	}
	return meta.Command(&metapb.CompleteBarrier{Disk: d.id(), Vver: uint64(d.N(0, 2, "vver")), Over: []uint32{1, 2, 3, 4, 5}[:d.N(0, 5, "over")],
		Answers: []*metapb.BarrierAnswer{{Gmap: gmap, Position: position, Ver: ver, Member: member}}})
}

// upkeepCommand draws a command about shards or scrubs.
func (d Drawn) upkeepCommand(s *meta.State) *metapb.Command {
	gmap, position, _ := d.link(s)
	id, bits := layout.LinkID(gmap, position), func(label string) uint32 { return uint32(d.N(0, 8, label)) }
	switch kind := d.N(0, 5, "kind"); {
	case s.Shards(id) != nil && kind < 3:
		return PlaceTo(s, id, kind, placement.NodeID(d.N(0, 5, "server")), 0)
	case s.Shards(id) != nil:
		return Checked(s, id, bits("lacks"), bits("whole"), bits("moved"))
	case kind < 2:
		return meta.Command(&metapb.Freeze{Family: bits("family")})
	case kind < 4:
		return meta.Command(&metapb.SetScrub{Now: d.bool("now"), EveryS: proto.Uint32(30 * bits("every"))})
	}
	return Scrubbed(&metapb.Scrubbed{Gmap: gmap, Position: position, Asked: uint64(bits("asked")), Lost: uint64(bits("lost")),
		Findings: []*metapb.ScrubFinding{{Family: bits("family")}}})
}

// Beginning draws a young cluster with up to four nodes and three disks.
func (d Drawn) Beginning() *meta.State {
	first := InitCmd()
	first.GetInit().Release = change.Release
	s := Must(d.T, &meta.State{}, first)
	for _, c := range []*metapb.Command{JoinCmd("n2", nil), JoinCmd("n3", nil), StartCmd(2), DiskOf("d0", 1, "mirror"),
		DiskOf("d1", 2, "mirror3"), DiskOf("d2", 3, "parity:2+1"), JoinCmd("n4", nil)}[:d.N(0, 7, "beginning")] {
		s = Must(d.T, s, c)
	}
	SetConf(s, layout.Conf{Voters: []placement.NodeID{1}})
	return s
}

// RareCommand draws one of those that command never draws.
func (d Drawn) RareCommand() *metapb.Command {
	server := uint32(d.N(1, 4, "server"))
	names := []string{"iqn.2026-11.petal.test:one", "iqn.2026-11.petal.test:two"}
	chap := &metapb.Chap{User: "host", EncryptedSecret: d.hash()}
	switch d.N(0, 7, "kind") {
	case 0, 1:
		return meta.Command(&metapb.SetAcl{Target: d.target(), Acl: names[:d.N(0, 2, "names")]})
	case 2, 3:
		return meta.Command(&metapb.SetChap{Target: []string{"", d.target()}[d.N(0, 1, "of")], Chap: chap})
	case 4:
		return meta.Command(&metapb.UpdateNode{Node: server, Addresses: []string{"h9"}, Portals: []string{"p9"}})
	case 5:
		return meta.Command(&metapb.BrickFailed{Node: server, Incarnation: uint64(d.N(0, 4, "incarnation")), Why: "x"})
	case 6:
		return meta.Command(&metapb.BumpVVer{Disk: d.id()})
	}
	return meta.Command(&metapb.DeleteToken{Hash: d.hash()})
}
