package cli

import (
	"cmp"
	"fmt"
	"io"

	"petal/appliance/api"
)

var brickCommand = group("brick", "manage bricks, the directories on drives where nodes store data",
	brickListCommand, brickAddCommand, brickDrainCommand, brickRemoveCommand, brickCheckCommand)

type listedBrick struct {
	Node string `json:"node"`
	api.NodeBrick
	own bool // it belongs to the node that the command talks to
}

// String returns the brick's name for messages.
func (b listedBrick) String() string {
	return fmt.Sprintf("brick %s of %s", cmp.Or(b.Path, fmt.Sprint(b.Number)), b.Node)
}

var brickListCommand = spec{name: "list", usage: "list the bricks of all nodes", flags: nodeFlags(), run: func(c *call) error {
	nodes, err := brickNodes(c.ctx(), c.node())
	list := []listedBrick{}
	for _, n := range nodes {
		for _, b := range n.Bricks {
			list = append(list, listedBrick{n.Name, b, n.Self})
		}
	}
	return show(c, list, err, showBricks)
}}

func showBricks(w io.Writer, list []listedBrick) {
	rows := make([][]string, len(list))
	for i, b := range list {
		state := b.State
		if b.Since != nil {
			state += " for " + ago(*b.Since)
		}
		switch {
		case b.Draining && b.Links > 0:
			state += ", draining"
		case b.Draining:
			state += ", drained"
		}
		if b.Full > 0 {
			state += fmt.Sprintf(", more than %d %% full", b.Full)
		}
		rows[i] = []string{b.Node, fmt.Sprint(b.Number), orDash(b.Path), state, size(b.Total), fmt.Sprint(b.Links)}
	}
	columns(w, []string{"node", ">number", "path", "state", ">size", ">links"}, rows)
}
