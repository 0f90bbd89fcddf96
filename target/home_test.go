package target

import (
	"context"
	"slices"
	"testing"
	"time"

	"petal/target/lun"
)

// setHome makes a node the home of LUN 0.
func (c *nodes) setHome(home uint16) {
	for n, b := range c.at {
		ports := &lun.Ports{Local: uint16(n), Homes: map[uint16]uint16{0: home}}
		for id := range uint16(len(c.at)) {
			ports.Groups = append(ports.Groups, lun.Group{ID: id + 1, Ports: []uint16{id + 1}})
		}
		b.device.SetPorts(ports)
	}
}

// check makes a node check its guests after their scans, and reports whether it has asked a host to log in again.
func (c *nodes) check(n uint32) bool {
	return checkHomeGuests(context.Background(), c.at[n].server, time.Now().Add(scanTime)) > 0
}

// comeBack logs a guest out when it is asked to, and waits until its origin knows that.
func (c *nodes) comeBack(guest *initiator, origin uint32) {
	guest.obey()
	for len(c.at[origin].server.moves.redirections.list()) > 0 {
		c.at[origin].server.reconcile(context.Background(), time.Now())
	}
}

// TestLoginFollowsHome checks that a host with one path is sent to the home, stays there, and follows when the home moves.
func TestLoginFollowsHome(t *testing.T) {
	c := newNodes(t, 3, forever)
	c.setHome(2)
	c.sent(1, 2)
	guest := c.served(2, 1)
	if c.check(2) {
		t.Fatal("the guest is sent away from its home")
	}
	c.setHome(3)
	c.change(func() { c.silent = 1 })
	if c.check(2) {
		t.Fatal("the guest is sent to an origin that does not answer")
	}
	c.change(func() { c.silent = 0 })
	if !c.check(2) {
		t.Fatal("the guest stays at its former home")
	}
	c.comeBack(guest, 1)
	c.sent(1, 3)
	c.served(1, 1) // the host could not reach the home
}

// TestHomeLeavesAllPaths checks that a multipath host ends up with a session at each node that it has chosen.
func TestHomeLeavesAllPaths(t *testing.T) {
	c := newNodes(t, 3, forever)
	c.setHome(2)
	c.sent(1, 2)
	began := time.Now()
	first := c.served(2, 1)
	second := c.served(3, 3)
	if checkHomeGuests(t.Context(), c.at[2].server, began.Add(10*time.Second)) > 0 {
		t.Fatal("the first path is interrupted while the host may be scanning it")
	}
	if !c.check(2) {
		t.Fatal("the first path stays at the home")
	}
	c.comeBack(first, 1)
	c.served(1, 1)
	c.served(2, 2)
	second.wantAlive()
}

// TestNoRedirectionInDoubt checks that a login stays if a node that may have another path of the host does not answer.
func TestNoRedirectionInDoubt(t *testing.T) {
	c := newNodes(t, 3, forever)
	c.setHome(2)
	c.change(func() { c.silent = 3 })
	c.served(1, 1)
}

// TestDiscoveryListsHome checks that the home is among the few portals that a host learns in a large cluster.
func TestDiscoveryListsHome(t *testing.T) {
	c := newNodes(t, maxAddresses+2, forever)
	c.served(1, 1)
	s := c.at[1].server
	for home := range uint16(len(c.at)) {
		c.setHome(home + 1)
		_, dests := s.candidates(s.sessions.all(func(*entry) bool { return true })[0])
		if home > 0 && !slices.ContainsFunc(dests, func(t destination) bool { return t.Group == home+1 }) {
			t.Errorf("the home %d is not among %v", home+1, dests)
		}
	}
}
