package meta

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/metapb"
)

// since returns the first release that accepts cmd.
func since(cmd *metapb.Command) uint32 {
	_, r := unwrap(cmd)
	return r.release
}

// TestEveryCommandHasARow checks that each kind of command has a row and a message type of its own, and that
// Command wraps the message in the right field.
func TestEveryCommandHasARow(t *testing.T) {
	fields := commandKinds.Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		want := &metapb.Command{}
		sent := want.ProtoReflect().Mutable(field).Message().Interface()
		if got := Command(sent); !proto.Equal(got, want) {
			t.Errorf("%s is wrapped as %v", field.Name(), got)
		}
		if msg, r := unwrap(want); msg != sent || r.apply == nil || r.release < 1 || r.release > Release {
			t.Errorf("%s has no valid row in the table of commands", field.Name())
		}
	}
	if len(commands) != fields.Len() {
		t.Errorf("%d rows for %d kinds of commands", len(commands), fields.Len())
	}
}

// TestVersion checks the names of known and unknown releases.
func TestVersion(t *testing.T) {
	for release, want := range map[uint32]string{1: "pre-0.1", 2: "0.1", 3: "0.2", 4: "0.3", 5: "0.4", 9: "post-0.4 (release 9)"} {
		if got := Version(release); got != want {
			t.Errorf("release %d is called %q, want %q", release, got, want)
		}
	}
}
