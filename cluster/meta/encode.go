package meta

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"petal/cluster/meta/metapb"
	"petal/placement"
)

// encode converts the state to protobuf. Equal states give equal messages, because every list is sorted by
// its key.
func (s *State) encode() *metapb.State {
	p := &metapb.State{ClusterId: s.clusterID[:], NextFamily: uint32(s.nextFamily), Discovery: s.discovery.encode()}
	s.encodeCluster(p)
	s.encodeShards(p)
	s.encodeScrubs(p)
	s.encodeKept(p)
	s.encodeLocks(p)
	p.LostBlocks, p.Trash = s.lostBlocks.values(), s.encodeTrash()
	for _, f := range s.Families() {
		fam := &metapb.Family{Id: uint32(f.ID), Gmap: f.GMap, NextEpoch: uint32(f.NextEpoch), Dropped: f.Dropped,
			Freed: encodeNodes(f.Freed), FrozenMs: toMs(f.Frozen)}
		for x := range f.Epochs() {
			fam.Epochs = append(fam.Epochs, x.encode())
		}
		f.encodeLosses(fam)
		p.Families = append(p.Families, fam)
	}
	for _, d := range s.AllDisks() {
		disk := &metapb.Disk{Id: d.ID[:], Name: d.Name, Size: d.Size, BlockSize: uint32(d.BlockSize), WriteBack: d.WriteBack,
			ReadOnly: d.ReadOnly, Family: uint32(d.Family), Epoch: uint32(d.Epoch), FirstEpoch: firstEpochOf(d),
			Vver: d.VVer, Revoked: d.Revoked, Resets: d.Resets, HardResets: d.HardResets, CreatedUnix: d.Created.Unix(),
			Replica: d.Replica, Copy: d.Copy.encode(), SlowedUs: uint64(d.Slowed.Microseconds()), Limits: d.Limits.encode(), ByMap: d.ByMap}
		disk.Lost, disk.LostMs, disk.LastWrites = d.Loss.encode()
		disk.Gaps, disk.Trash = d.Gaps.encode(), d.Trash.encode()
		disk.Sender, disk.OtherRules = d.Sender, d.OtherRules
		disk.Labels = d.Labels
		p.Disks = append(p.Disks, disk)
	}
	for _, t := range s.Targets() {
		tgt := &metapb.Target{Name: t.Name, Acl: t.ACL, Chap: t.CHAP.encode(), WithDisk: t.WithDisk}
		for _, l := range t.LUNs {
			tgt.Luns = append(tgt.Luns, &metapb.Lun{Number: uint32(l.Number), Disk: l.Disk[:], Mask: l.Mask})
		}
		t.encodeLimits(tgt)
		p.Targets = append(p.Targets, tgt)
	}
	for id, r := range s.reservations.all() {
		p.Reservations = append(p.Reservations, &metapb.Reservation{Disk: bytes.Clone(id[:]), Version: r.Version, Value: r.Value})
	}
	for k, id := range s.retired.all() {
		p.Retired = append(p.Retired, &metapb.Retired{Target: k.target, Number: uint32(k.lun), Disk: bytes.Clone(id[:])})
	}
	for _, r := range s.remembered {
		p.Remembered = append(p.Remembered, &metapb.Retired{Target: r.Target, Number: uint32(r.LUN), Disk: bytes.Clone(r.disk[:])})
	}
	s.encodeSnapshots(p)
	for _, g := range s.groups.all() {
		p.InitiatorGroups = append(p.InitiatorGroups, &metapb.InitiatorGroup{Name: g.Name, Initiators: g.Initiators, System: g.System})
	}
	for id, g := range s.guards.all() {
		p.Guards = append(p.Guards, g.Encode(id[:]))
	}
	p.Troubles = mapAll(s.AllTroubles(), (*Trouble).encode)
	return p
}

// firstEpochOf encodes epoch 1 as 0, because petal 0.1 has no such field and all its disks begin at epoch 1.
func firstEpochOf(d *Disk) uint32 {
	if d.FirstEpoch == 1 {
		return 0
	}
	return uint32(d.FirstEpoch)
}

// decode is the inverse of encode. It refuses a message that encode could not have produced.
func decode(p *metapb.State) (*State, error) {
	s := (&State{}).clone()
	var err error
	if s.clusterID, err = idOf(p.ClusterId, "cluster id"); err != nil {
		return nil, err
	}
	s.nextFamily, s.discovery = placement.Family(p.NextFamily), chapOf(p.Discovery)
	if err := s.decodeCluster(p); err != nil {
		return nil, err
	}
	if err := errors.Join(s.decodeShards(p), s.decodeScrubs(p), s.decodeLostBlocks(p), s.decodeKept(p)); err != nil {
		return nil, err
	}
	for _, f := range p.Families {
		fam := &Family{ID: placement.Family(f.Id), GMap: f.Gmap, NextEpoch: placement.Epoch(f.NextEpoch), Dropped: f.Dropped,
			Freed: decodeNodes(f.Freed), Frozen: unixMs(f.FrozenMs)}
		decodeLosses(f, fam)
		if s.gmaps[fam.GMap] == nil {
			return nil, fmt.Errorf("meta: family %d has no placement", f.Id)
		}
		fam.epochs.loading, fam.edges.loading = true, true
		for _, p := range f.Epochs {
			x, err := epochOf(p)
			if err != nil {
				return nil, err
			}
			if x.Parent >= x.ID || fam.Has(x.ID) {
				return nil, fmt.Errorf("meta: epoch %d of family %d is out of order", x.ID, f.Id)
			}
			fam.set(x)
		}
		fam.epochs.loading, fam.edges.loading = false, false
		s.setFamily(fam)
	}
	if err := s.decodeDisks(p); err != nil {
		return nil, err
	}
	if err := s.decodeLocks(p); err != nil {
		return nil, err
	}
	for _, x := range p.Troubles {
		s.troubles.set(troubleKey(x.Kind, x.Subject), troubleOf(x, x.SinceMs))
	}
	return s, errors.Join(s.decodeTargets(p), s.decodeGuards(p))
}

func (s *State) decodeDisks(p *metapb.State) error {
	s.trash = trashOf(p.Trash)
	for _, d := range p.Disks {
		id, err := idOf(d.Id, "disk id")
		if err != nil {
			return err
		}
		disk := &Disk{ID: id, Name: d.Name, Size: d.Size, BlockSize: int(d.BlockSize), WriteBack: d.WriteBack, ReadOnly: d.ReadOnly,
			Family: placement.Family(d.Family), Epoch: placement.Epoch(d.Epoch), FirstEpoch: max(1, placement.Epoch(d.FirstEpoch)),
			VVer: d.Vver, Revoked: d.Revoked, Resets: d.Resets, HardResets: d.HardResets, Slowed: slowedOf(d.SlowedUs),
			Created: time.Unix(d.CreatedUnix, 0).UTC(), Replica: d.Replica, Limits: limitsOf(d.Limits), ByMap: d.ByMap}
		disk.Sender, disk.OtherRules = d.Sender, d.OtherRules
		disk.Labels = d.Labels
		if s.families.get(disk.Family) == nil {
			return fmt.Errorf("meta: disk %q belongs to no family", d.Name)
		}
		if disk.Loss, err = lossOf(d.Lost, d.LostMs, d.LastWrites, d.Gaps); err != nil {
			return err
		}
		if err := s.decodeCopy(disk, d.Copy); err != nil {
			return err
		}
		if err := s.indexDisk(disk, d.Trash); err != nil {
			return err
		}
		s.disks.set(id, disk)
	}
	for _, r := range p.Reservations {
		id, err := idOf(r.Disk, "disk id")
		if err != nil {
			return err
		}
		s.reservations.set(id, Reservation{Version: r.Version, Value: r.Value})
	}
	s.snapshots.setLoading(true)
	defer s.snapshots.setLoading(false)
	return s.decodeSnapshots(p)
}

func (s *State) decodeTargets(p *metapb.State) error {
	for _, g := range p.InitiatorGroups {
		s.groups.set(g.Name, &InitiatorGroup{g.Name, g.Initiators, g.System})
	}
	for _, t := range p.Targets {
		tgt := &Target{Name: t.Name, ACL: t.Acl, CHAP: chapOf(t.Chap), WithDisk: t.WithDisk}
		for _, l := range t.Luns {
			id, err := idOf(l.Disk, "disk id")
			if err != nil {
				return err
			}
			tgt.LUNs = append(tgt.LUNs, LUN{Number: uint16(l.Number), Disk: id, Mask: l.Mask})
		}
		if err := tgt.decodeLimits(t); err != nil {
			return err
		}
		s.setTarget(tgt)
	}
	for _, r := range p.Retired {
		id, err := idOf(r.Disk, "disk id")
		if err != nil {
			return err
		}
		s.retired.set(retiredKey{r.Target, uint16(r.Number)}, id)
	}
	for _, r := range p.Remembered {
		id, err := idOf(r.Disk, "disk id")
		if err != nil {
			return err
		}
		if r.Number > MaxLUN {
			return fmt.Errorf("meta: LUN %d of target %q is invalid", r.Number, r.Target)
		}
		s.remembered = append(s.remembered, remembered{Export{r.Target, uint16(r.Number)}, id})
	}
	return nil
}

// idOf converts an id from a message. The second argument describes the id for error messages.
func idOf(b []byte, what string) (ID, error) {
	if len(b) != len(ID{}) {
		return ID{}, refuse(ErrInvalid, what, fmt.Sprintf("it has an invalid length (%d bytes)", len(b)), "")
	}
	return ID(b), nil
}

func idsOf(list [][]byte, what string) ([]ID, error) {
	return decodeAll(list, func(b []byte) (ID, error) { return idOf(b, what) })
}

func encodeIDs(ids []ID) [][]byte { return mapAll(ids, func(id ID) []byte { return id[:] }) }

// mapAll returns f of each element, or nil for an empty list.
func mapAll[A, B any](list []A, f func(A) B) (out []B) {
	for _, a := range list {
		out = append(out, f(a))
	}
	return out
}

// decodeAll is mapAll for a conversion that can fail. It stops at the first error.
func decodeAll[A, B any](list []A, decode func(A) (B, error)) (out []B, _ error) {
	for _, a := range list {
		b, err := decode(a)
		if err != nil {
			return nil, err
		}
		out = append(out, b)
	}
	return out, nil
}

func (c CHAP) encode() *metapb.Chap {
	if !c.Enabled() {
		return nil
	}
	return &metapb.Chap{User: c.User, EncryptedSecret: c.Secret, MutualUser: c.MutualUser, EncryptedMutualSecret: c.MutualSecret}
}

func chapOf(p *metapb.Chap) CHAP {
	return CHAP{User: p.GetUser(), Secret: p.GetEncryptedSecret(), MutualUser: p.GetMutualUser(), MutualSecret: p.GetEncryptedMutualSecret()}
}
