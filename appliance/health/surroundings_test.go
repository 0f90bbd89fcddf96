package health

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"petal/appliance/api"
	"petal/cluster/meta"
	"petal/cluster/meta/metapb"
)

// TestStatusNamesOwnCause checks that a node which lacks something on its machine blames neither the other nodes nor a slow drive.
func TestStatusNamesOwnCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := agreeing(t)
		for _, s := range []*meta.State{agree(start(1)), agree(join("n2"), start(2))} {
			for want, x := range map[string]Surroundings{
				"file system of /d is full": {Dir: "/d", Unsaved: syscall.EDQUOT},
				"check the drive of /d":     {Dir: "/d", Unsaved: syscall.EUCLEAN, Stopped: syscall.EUCLEAN},
				"raft: test":                {Stopped: errors.New("raft: test")},
				"192.0.2.1:3259":            {NoClusterAddress: true, Unbound: []error{errors.New("cannot listen on 192.0.2.1:3259")}},
			} {
				text := fmt.Sprint(Problems(s, Facts{Self: 1, Cluster: api.Cluster{}, Surroundings: x}))
				if !strings.Contains(text, want) || strings.Contains(text, "majority") || strings.Contains(text, "slow") || strings.Contains(text, "recover") {
					t.Errorf("want %q and no other cause in: %s", want, text)
				}
			}
		}
	})
}

// TestFullDriveIsNotGivenUp checks that no node advises a loss for a drive that is too full to be opened.
func TestFullDriveIsNotGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agree := agreeing(t)
		s := agree(start(1), join("n2"), start(2), create("one", 1, "stripe"), create("two", 2, "mirror"),
			meta.Command(&metapb.BrickSpace{Node: 2, Incarnation: 1, Path: "/b"}), meta.Command(&metapb.BrickFailed{Node: 2, Incarnation: 1, NoSpace: true}))
		own := Facts{Self: 2, Cluster: working, Bricks: []Brick{{Path: "/b", Failed: syscall.ENOSPC, NoSpace: true}}}
		for _, conditions := range [][]api.Condition{Problems(s, own), Members(s, Facts{Self: 1, Cluster: working}),
			NewDisks(s, true).Of(s.Disk("one")).Conditions, NewDisks(s, true).Of(s.Disk("two")).Conditions} {
			if text := fmt.Sprint(conditions); !strings.Contains(text, "free some space") || strings.Contains(text, "accept-loss") {
				t.Errorf("the status says: %s", text)
			}
		}
	})
}
