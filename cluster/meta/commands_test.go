package meta

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"petal/cluster/meta/change"
	"petal/cluster/meta/internal/command"
	"petal/cluster/meta/metapb"
)

// TestEveryCommandHasARow checks that each kind of command has a row and a message type of its own, and that
// Command wraps the message in the right field.
func TestEveryCommandHasARow(t *testing.T) {
	fields := command.Kinds.Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		want := &metapb.Command{}
		sent := want.ProtoReflect().Mutable(field).Message().Interface()
		if got := Command(sent); !proto.Equal(got, want) {
			t.Errorf("%s is wrapped as %v", field.Name(), got)
		}
		if msg, r := unwrap(want); msg != sent || r.Apply == nil || r.Release < 1 || r.Release > change.Release {
			t.Errorf("%s has no valid row in the table of commands", field.Name())
		}
	}
	if len(commands) != fields.Len() {
		t.Errorf("%d rows for %d kinds of commands", len(commands), fields.Len())
	}
}
