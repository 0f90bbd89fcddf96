package metatest

import (
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// The names of two targets and an initiator.
const OldName, NewName, SomeHost = "iqn.2026-11.petal:t0", "iqn.2026-11.petal:t1", "iqn.2026-11.host:a"

// UserCmd sets the CHAP account of an initiator, or removes it if secret is empty.
func UserCmd(target, who, secret string) *metapb.Command {
	u := &metapb.ChapUser{Who: who}
	if secret != "" {
		u.Chap = &metapb.Chap{User: "u", EncryptedSecret: []byte(secret)}
	}
	return meta.Command(&metapb.SetChapUser{Target: target, User: u})
}

// RenameCmd renames a target.
func RenameCmd(from, to string, secrets ...*metapb.Reencrypted) *metapb.Command {
	return meta.Command(&metapb.RenameTarget{Name: from, To: to, Secrets: secrets})
}

// HostCommand generates a command about access control.
func (d Drawn) HostCommand() *metapb.Command {
	who := []string{SomeHost, "web", "db"}[d.N(0, 2, "who")]
	switch d.N(0, 5, "kind") {
	case 0:
		return meta.Command(&metapb.ChangeGroup{Name: who, Add: d.acl(), Remove: d.acl(), Delete: d.N(0, 3, "delete") == 3})
	case 1:
		return UserCmd(d.target(), who, []string{"", "x", "y"}[d.N(0, 2, "secret")])
	case 2:
		return RenameCmd(d.target(), d.target(), &metapb.Reencrypted{Was: []byte("x"), Now: []byte("y")})
	case 3:
		return meta.Command(&metapb.Reencrypt{Secrets: []*metapb.Reencrypted{{Target: d.target(), Was: []byte("y"), Now: []byte("x")}}})
	case 4:
		return meta.Command(&metapb.MaskLun{Target: d.target(), Disk: d.id(), Mask: []string{who}})
	}
	return meta.Command(&metapb.LimitTarget{Target: d.target(), Subnets: &metapb.LimitTarget_Texts{All: []string{"192.0.2.0/24"}},
		Nodes: &metapb.LimitTarget_Numbers{All: []uint32{1}}, PortalGroups: &metapb.LimitTarget_Numbers{All: []uint32{uint32(d.N(0, 2, "group"))}}})
}
