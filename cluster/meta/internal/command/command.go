// Package command lets each part of the cluster state list its commands, and wrap messages for proposing.
package command

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"petal/cluster/meta/metapb"
)

// Wrap wraps a message such as *metapb.CreateDisk for proposing. It panics if the message is not a command.
func Wrap(msg proto.Message) *metapb.Command {
	cmd, m, fields := &metapb.Command{}, msg.ProtoReflect(), Kinds.Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); field.Message() == m.Descriptor() {
			cmd.ProtoReflect().Set(field, protoreflect.ValueOfMessage(m))
			return cmd
		}
	}
	panic(fmt.Sprintf("meta: %T is not a command", msg))
}

// Batched wraps the apply function of a command whose field More holds further commands for other links. The
// result applies each of the commands, and fails only if all of them are refused.
func Batched[E any, M interface{ GetMore() []M }](apply func(E, M) error) func(E, M) error {
	return func(n E, first M) error {
		err := apply(n, first)
		for _, c := range first.GetMore() {
			if apply(n, c) == nil {
				err = nil
			}
		}
		return err
	}
}

// Kinds describes the oneof that has a field for each command.
var Kinds = (*metapb.Command)(nil).ProtoReflect().Descriptor().Oneofs().ByName("kind")

// Row describes one command. E is the type through which the command changes the state.
type Row[E any] struct {
	Message protoreflect.MessageDescriptor
	Release uint32 // the release that introduced the command
	Apply   func(E, proto.Message) error
}

// Since returns the row of a command that a release has introduced. The parameter type of apply selects the command.
func Since[E any, M proto.Message](release uint32, apply func(E, M) error) Row[E] {
	var msg M
	return Row[E]{msg.ProtoReflect().Descriptor(), release, func(n E, msg proto.Message) error { return apply(n, msg.(M)) }}
}

// Lift turns the rows of a part into rows of the whole state. The function part selects that part.
func Lift[Whole, Part any](rows []Row[Part], part func(Whole) Part) (out []Row[Whole]) {
	for _, r := range rows {
		out = append(out, Row[Whole]{r.Message, r.Release, func(n Whole, msg proto.Message) error { return r.Apply(part(n), msg) }})
	}
	return out
}
