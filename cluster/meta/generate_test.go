package meta

import (
	"flag"
	"fmt"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// The random commands are the same in every run, unless -rapid.seed is given, so that only a change can make
// a test fail.
func init() { flag.Set("rapid.seed", "1") }

// drawn generates mostly valid commands from few names, so that they interact.
type drawn struct{ t *rapid.T }

func (d drawn) n(lo, hi int, label string) int { return rapid.IntRange(lo, hi).Draw(d.t, label) }

func (d drawn) bool(label string) bool { return rapid.Bool().Draw(d.t, label) }

func (d drawn) id() []byte { return append(make([]byte, 15), byte(d.n(0, 5, "id"))) }

func (d drawn) disk() string { return fmt.Sprintf("d%d", d.n(0, 3, "disk")) }

func (d drawn) target() string { return fmt.Sprintf("iqn.2026-11.petal:t%d", d.n(0, 2, "target")) }

func (d drawn) acl() []string { return [][]string{nil, {"iqn.2026-11.host:a"}}[d.n(0, 1, "acl")] }

func (d drawn) hash() []byte { return append(make([]byte, 31), byte(d.n(0, 2, "hash"))) }

// link picks a link, usually an existing one, and its version.
func (d drawn) link(s *State) (gmap, position uint32, ver uint64) {
	all := s.Links()
	if len(all) == 0 || d.n(0, 9, "foreign") == 0 {
		return uint32(d.n(0, 3, "gmap")), uint32(d.n(0, 9, "position")), uint64(d.n(0, 3, "ver"))
	}
	l := all[d.n(0, len(all)-1, "link")]
	return l.GMap, l.Position, s.Link(l).Ver - uint64(d.n(0, 9, "old")/9)
}

func (d drawn) command(s *State) *metapb.Command {
	c := d.diskCommand(s)
	if d.n(0, 2, "cluster") > 0 {
		c = d.serverCommand()
		if d.n(0, 2, "links") > 0 {
			c = d.linkCommand(s)
		}
	}
	if d.n(0, 4, "upkeep") == 0 {
		c = d.upkeepCommand(s)
	}
	if d.n(0, 9, "locks") == 0 {
		c = d.lockCommand(s)
	}
	c.UnixMs = int64(d.n(0, 5000, "unix"))
	return c
}

func (d drawn) snapshot() string { return fmt.Sprintf("s%d", d.n(0, 2, "snapshot")) }

func (d drawn) diskCommand(s *State) *metapb.Command {
	lun := uint32(d.n(0, 3, "lun"))
	switch d.n(0, 17, "kind") {
	case 0, 1, 2:
		c := &metapb.CreateDisk{Id: d.id(), Name: d.disk(), Size: uint64(d.n(0, 9, "size")) * 512, BlockSize: 512, Lun: lun, AutoLun: d.bool("auto"),
			Scheme: []string{"", "stripe", "mirror", "mirror3", "raid9", "parity:2+1", "parity:2+2"}[d.n(0, 6, "scheme")]}
		if d.bool("export") {
			c.Target, c.Acl = d.target(), d.acl()
		}
		if d.bool("clone") {
			c.FromDisk, c.FromSnapshot = d.disk(), d.snapshot()
		}
		if c.Copy = d.n(0, 2, "copy") == 0; c.Copy {
			c.FromDisk, c.Replaces = d.disk(), d.bool("replaces")
		}
		return Command(c)
	case 3:
		return Command(&metapb.UpdateDisk{Name: d.disk(), Size: proto.Uint64(uint64(d.n(0, 9, "size")) * 512), AllowShrink: d.bool("shrink")})
	case 4:
		return Command(&metapb.DeleteDisk{Name: d.disk(), InUse: d.bool("in use"), Snapshots: d.bool("snapshots")})
	case 11, 12:
		return Command(&metapb.Hold{Cut: d.id(), Disks: [][]byte{d.id(), d.id()}[:d.n(0, 2, "disks")], Reads: d.bool("reads")})
	case 13, 14, 15:
		c := &metapb.Cut{Cut: d.id(), HoldOn: d.n(0, 3, "on") == 0}
		for _, id := range s.disks.all() {
			x := &metapb.CutDisk{Disk: id.ID[:], Snapshot: []string{"", d.snapshot()}[d.n(0, 1, "named")]}
			if d.n(0, 3, "back") == 0 {
				x.BackTo = d.snapshot()
			}
			x.Replica = metapb.ReplicaRule(max(0, d.n(-6, 3, "replica")))
			for _, to := range s.Disks() {
				if id.Held && s.CheckSwitch(id, to) == nil && d.bool("become") {
					x.Become = to.ID[:]
				}
			}
			c.Disks = append(c.Disks, x)
		}
		for _, g := range s.GMaps() {
			c.Versions = append(c.Versions, &metapb.GMapVersions{Gmap: g.ID, Sum: s.Versions(g.ID) - uint64(d.n(0, 9, "old")/9)})
		}
		return Command(c)
	case 16:
		if d.bool("release") {
			return Command(&metapb.ReleaseHold{Cut: d.id()})
		}
		if d.bool("fold") {
			for _, f := range s.Families() {
				for _, x := range s.Merges(f) {
					return Command(&metapb.MergeEpoch{Family: uint32(x.Family), Into: uint32(x.Into), From: uint32(x.From)})
				}
			}
		}
		if d.bool("replicate") {
			return d.replicateCommand()
		}
		return Command(&metapb.DeleteSnapshot{Disk: d.disk(), Name: d.snapshot()})
	case 17:
		c := &metapb.StepCopy{Disk: d.id(), Begin: d.bool("begin"), Whole: d.bool("whole"), Pass: uint32(d.n(0, 3, "pass")), At: uint64(d.n(0, 9, "at")) * 512}
		if all := s.Copies(); len(all) > 0 {
			c.Disk, c.Run = all[0].ID[:], all[0].Copy.Run-uint64(d.n(0, 9, "old")/9)
		}
		return Command(c)
	case 5:
		return Command(&metapb.CreateTarget{Name: d.target()})
	case 6:
		return Command(&metapb.DeleteTarget{Name: d.target()})
	case 7:
		return Command(&metapb.MapLun{Target: d.target(), Disk: d.disk(), Number: lun, Auto: d.bool("auto"), Make: d.bool("make"), Acl: d.acl()})
	case 8:
		return Command(&metapb.UnmapLun{Target: d.target(), Number: lun, InUse: d.bool("in use")})
	case 9:
		return Command(&metapb.SwapReservation{Disk: d.id(), Version: uint64(lun), Value: []byte{byte(lun)}, Revokes: d.bool("revokes")})
	}
	return Command(&metapb.FamilyFreed{Family: uint32(d.n(1, 6, "family")), Holder: uint32(d.n(0, 5, "server")), Epoch: uint32(max(0, d.n(-3, 5, "node")))})
}

func (d drawn) lockCommand(s *State) *metapb.Command {
	seconds := uint64(d.n(0, 3, "seconds"))
	switch d.n(0, 6, "lock") {
	case 0:
		return Command(&metapb.SetAutoLock{Disk: d.disk(), ForS: seconds})
	case 1:
		return Command(&metapb.RecordRewrites{Disk: d.id(), Revision: seconds / 2, Alarm: "much", Dismiss: d.bool("dismiss")})
	case 2:
		return Command(&metapb.Schedule{Name: "plan", Disks: [][]byte{d.id()}, EveryS: 60, Last: 1, LockS: seconds})
	case 3:
		return s.clock.Advance(MaxClockStep)
	}
	return Command(&metapb.LockSnapshot{Disk: d.disk(), Name: d.snapshot(), ForS: seconds})
}

func (d drawn) replicateCommand() *metapb.Command {
	switch d.n(0, 4, "replication") {
	case 0:
		return Command(&metapb.RemoveReplication{Disk: d.id()})
	case 1:
		return Command(&metapb.NoteReplicated{Disk: d.id(), EncryptedToken: []byte{1},
			Now: &metapb.Replicated{Sent: d.id(), SentMs: 5, Sending: d.id(), Failed: []string{"", "why"}[d.n(0, 1, "failed")]}})
	}
	c := &metapb.Replication{To: []string{"there"}, EncryptedToken: []byte{1}, EveryS: uint64(d.n(0, 1, "every") * 60), Keep: uint32(d.n(0, 3, "keep"))}
	c.Class, c.SealedClass = []string{"", "ssd"}[d.n(0, 1, "class")], []string{"", "hdd"}[d.n(0, 1, "sealed class")]
	for i := range d.n(1, 3, "disks") {
		c.Disks, c.Names = append(c.Disks, d.id()), append(c.Names, fmt.Sprint("r", i))
	}
	return Command(c)
}

func (d drawn) serverCommand() *metapb.Command {
	server := uint32(d.n(1, 5, "server"))
	switch d.n(0, 14, "kind") {
	case 13:
		return Command(&metapb.Access{Name: d.disk(), Role: "viewer", Hash: d.hash(), Authority: d.hash(), ExpiresMs: int64(d.n(0, 6000, "expires"))})
	case 14:
		return Command(&metapb.RemoveAccess{Name: d.disk()})
	case 0, 1:
		return Command(&metapb.Start{Node: server, Bricks: [][]byte{d.id()}, Release: uint32(d.n(1, 3, "release")), AcceptLoss: d.bool("loss"),
			HasWitness: d.bool("witness"), Witnessed: uint64(d.n(0, 6, "witnessed"))})
	case 2, 3:
		c := &metapb.Join{Name: fmt.Sprintf("n%d", d.n(1, 6, "name")), Release: Release, Kind: metapb.NodeKind(d.n(0, 1, "kind")),
			Site: fmt.Sprint(d.n(0, 2, "site")), Addresses: []string{fmt.Sprintf("h%d", d.n(1, 6, "addr"))}}
		if d.bool("token") {
			c.TokenHash = d.hash()
		}
		return Command(c)
	case 4:
		return Command(&metapb.Leave{Name: fmt.Sprintf("n%d", d.n(1, 6, "name"))})
	case 5:
		return Command(&metapb.Confirm{Node: server, Incarnation: uint64(d.n(0, 4, "incarnation"))})
	case 6:
		return Command(&metapb.CreateToken{Hash: d.hash(), ExpiresMs: int64(d.n(0, 6000, "expires")), Uses: uint32(d.n(0, 2, "uses"))})
	case 7:
		c := &metapb.SetCA{Certificate: d.hash(), EncryptedKey: d.id()}
		if d.bool("replaces") {
			c.Replaces, c.FormerKeys = d.hash(), d.id()
			for id := range uint32(d.n(0, 5, "members")) {
				c.Keys = append(c.Keys, &metapb.NodeKey{Node: id + 1, Public: []byte{byte(id + 1)}, Wrapped: d.id()})
			}
		}
		return Command(c)
	case 8:
		return Command(&metapb.UpdateNode{Node: server, PublicKey: []byte{byte(server)},
			Name: []string{"", fmt.Sprintf("n%d", d.n(1, 6, "name"))}[d.n(0, 1, "renames")]})
	case 9:
		return Command(&metapb.Drain{Name: fmt.Sprintf("n%d", d.n(1, 6, "name")), Off: d.bool("off")})
	case 11:
		return Command(&metapb.Maintain{Name: fmt.Sprintf("n%d", d.n(1, 6, "name")), Off: d.bool("off")})
	case 10:
		return Command(&metapb.Rebalance{Off: d.bool("off"), Now: d.bool("now"), Done: d.bool("done")})
	}
	return Command(&metapb.Reopen{Node: server, Incarnation: uint64(d.n(0, 4, "incarnation"))})
}

func (d drawn) linkCommand(s *State) *metapb.Command {
	gmap, position, ver := d.link(s)
	member := uint32(d.n(0, 3, "member"))
	switch d.n(0, 12, "kind") {
	case 0, 1:
		return Command(&metapb.Reconfigure{
			Links: []*metapb.LinkChange{{Gmap: gmap, Position: position, Ver: ver, InSync: uint32(d.n(0, 15, "insync")), Head: member, Reason: "x"}},
			Down:  []uint32{uint32(d.n(0, 5, "down"))}, Up: []uint32{uint32(d.n(0, 5, "up"))}})
	case 2:
		return Command(&metapb.Fence{Gmap: gmap, Position: position, Ver: ver, Member: member, Lift: d.bool("lift")})
	case 3:
		return Command(&metapb.FenceConfirm{Gmap: gmap, Position: position, Ver: ver, Member: member})
	case 4, 5:
		return Command(&metapb.Rejoined{Gmap: gmap, Position: position, Ver: ver, Member: member})
	case 6:
		return Command(&metapb.Filled{Gmap: gmap, Position: position, Member: member, Incarnation: uint64(d.n(0, 4, "incarnation"))})
	case 7:
		return Command(&metapb.ForceLink{Gmap: gmap, Position: position, Member: member, AcceptLoss: d.bool("loss"),
			Over: []uint32{1, 2, 3}[:d.n(0, 3, "over")], Who: "root"})
	}
	switch server := uint32(d.n(1, 5, "server")); d.n(0, 4, "move") {
	case 0, 1:
		return Command(&metapb.AddMember{Gmap: gmap, Position: position, Ver: ver, Node: server})
	case 2, 3:
		return Command(&metapb.DropMember{Gmap: gmap, Position: position, Ver: ver, Node: server})
	}
	return Command(&metapb.CompleteBarrier{Disk: d.id(), Vver: uint64(d.n(0, 2, "vver")), Over: []uint32{1, 2, 3, 4, 5}[:d.n(0, 5, "over")],
		Answers: []*metapb.BarrierAnswer{{Gmap: gmap, Position: position, Ver: ver, Member: member}}})
}

// upkeepCommand draws a command about shards or scrubs.
func (d drawn) upkeepCommand(s *State) *metapb.Command {
	gmap, position, _ := d.link(s)
	id, bits := linkID(gmap, position), func(label string) uint32 { return uint32(d.n(0, 8, label)) }
	switch kind := d.n(0, 5, "kind"); {
	case s.Shards(id) != nil && kind < 3:
		return placeTo(s, id, kind, placement.NodeID(d.n(0, 5, "server")), 0)
	case s.Shards(id) != nil:
		return checked(s, id, bits("lacks"), bits("whole"), bits("moved"))
	case kind < 2:
		return Command(&metapb.Freeze{Family: bits("family")})
	case kind < 4:
		return setScrub(&metapb.SetScrub{Now: d.bool("now"), EveryS: proto.Uint32(30 * bits("every"))})
	}
	return scrubbed(&metapb.Scrubbed{Gmap: gmap, Position: position, Asked: uint64(bits("asked")), Lost: uint64(bits("lost")),
		Findings: []*metapb.ScrubFinding{{Family: bits("family")}}})
}
