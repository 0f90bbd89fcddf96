package lun

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"petal/target/scsi"
)

// portsOf creates the groups 1, 2, ... from words. Each word is a letter for the site, followed by - if the
// node steps back or ! if it is down. The hosts of site a are iqn.a and iqn.a-*.
func portsOf(local uint16, words string) *Ports {
	p := &Ports{Local: local}
	for i, w := range strings.Fields(words) {
		id, site := uint16(i+1), "iqn."+w[:1]
		p.Groups = append(p.Groups, Group{ID: id, Ports: []uint16{id}, Hosts: []string{site, site + "-*"}, StepsBack: w[1:] == "-", Down: w[1:] == "!"})
	}
	return p
}

func states(groups []scsi.PortGroup) (text string) {
	for _, g := range groups {
		text += fmt.Sprint(g.State)
	}
	return text
}

func TestAccessStates(t *testing.T) {
	for _, c := range []struct{ nodes, host, want string }{ // 0 optimized, 1 non-optimized, 3 unavailable
		{"a a b b", "iqn.a", "0011"},
		{"a a b b", "iqn.b-7", "1100"},
		{"a a b b", "iqn.ab", "0000"},
		{"a- a b b!", "iqn.a", "1013"},
		{"a- a! b b", "iqn.a", "1300"},
		{"a- a b b", "iqn.c", "1000"},
		{"a- a! b- b-", "iqn.a", "0311"},
		{"a! a!", "iqn.a", "33"},
	} {
		for local := range uint16(len(c.want)) {
			if got := states(portsOf(local+1, c.nodes).seenBy(&NexusConfig{Initiator: c.host}, 0)); got != c.want {
				t.Errorf("%s at node %d of %q: %s, want %s", c.host, local+1, c.nodes, got, c.want)
			}
		}
	}
}

// TestOnlyAffectedNexusIsNotified checks that a host is not notified when a far node steps back, because that
// node was already non-optimized.
func TestOnlyAffectedNexusIsNotified(t *testing.T) {
	r := newRig(t, 512)
	r.device.SetPorts(portsOf(1, "a b b"))
	a, b := r.attach("iqn.a", 1), r.attach("iqn.b", 1)
	r.device.SetPorts(portsOf(1, "a b b-"))
	r.good(a, testUnitReady, nil)
	r.check(b, testUnitReady, nil, scsi.KeyUnitAttention, scsi.CodeALUAStateChanged)
}

// TestPortOfAnotherNode checks a nexus that was moved to node 2 with port 1, while node 1 is down.
func TestPortOfAnotherNode(t *testing.T) {
	r := newRig(t, 512)
	r.unit.cfg.Ports = func(port uint16) (here, down bool) { return port == 2, port == 1 }
	r.device.SetPorts(portsOf(2, "a! a"))
	guest := r.quiet(r.device.Attach(NexusConfig{Initiator: "iqn.a", TargetPort: 1, TPGT: 1, Origin: 1, LocalPort: 2}))
	other := r.quiet(r.device.Attach(NexusConfig{Initiator: "iqn.b", TargetPort: 2, TPGT: 2}))
	if id := r.good(guest, cdb("12 01 83 01 00 00"), nil); !bytes.Contains(id, []byte{0x51, 0x95, 0, 4, 0, 0, 0, 1}) {
		t.Errorf("page 83h does not name the group 1: % x", id)
	}
	for n, want := range map[*Nexus]string{guest: "00", other: "30"} {
		if _, groups := (*n.paths.Load())[0].portGroups(); states(groups) != want {
			t.Errorf("%v sees %s, want %s", n.ID(), states(groups), want)
		}
	}
	removed := &Ports{Local: 2, Groups: portsOf(2, "a a").Groups[1:]}
	if got := removed.seenBy(&guest.cfg, 0); states(got) != "00" || got[0].Group != 1 {
		t.Errorf("after node 1 has left: %+v", got)
	}

	reserve, write := cdb("16 00 00 00 00 00"), cdb("2a 00 00000000 00 0001 00")
	r.good(guest, reserve, nil)
	r.good(guest, write, make([]byte, 512))
	if got := r.do(other, reserve, nil); got.status != scsi.StatusReservationConflict {
		t.Errorf("RESERVE of a reserved unit: %v", got.status)
	}
	guest.Detach(true)
	r.good(other, reserve, nil)
}

// TestHomes checks the access states of LUNs with homes, and which home a login is sent to.
func TestHomes(t *testing.T) {
	for nodes, want := range map[string]string{"a a b": "110", "a a b-": "001", "a a b!": "003", "a a": "00"} {
		p, host := portsOf(1, nodes), &NexusConfig{Initiator: "iqn.a"}
		p.Homes = map[uint16]uint16{7: 3}
		if got, other := states(p.seenBy(host, 7)), states(p.seenBy(host, 0)); got != want || other[:2] != "00" {
			t.Errorf("%q: the LUN with a home has %s, want %s; another LUN has %s", nodes, got, want, other)
		}
	}

	r := newRig(t, 512)
	setHomes := func(homes map[uint16]uint16) {
		p := portsOf(1, "a a a")
		p.Homes = homes
		r.device.SetPorts(p)
	}
	setHomes(nil)
	n := r.attach("iqn.a", 1)
	setHomes(map[uint16]uint16{1: 3})
	r.good(n, testUnitReady, nil)
	setHomes(map[uint16]uint16{0: 2, 1: 3})
	r.check(n, testUnitReady, nil, scsi.KeyUnitAttention, scsi.CodeALUAStateChanged)
	r.device.SetMasks(Masks{1: {"iqn.b"}})
	for host, want := range map[string]uint16{"iqn.a": 2, "iqn.b": 0} {
		if got, local := r.device.Home(host); got != want || local {
			t.Errorf("the home for %s is %d, want %d; local: %v", host, got, want, local)
		}
	}
}
