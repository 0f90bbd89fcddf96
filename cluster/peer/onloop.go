package peer

import (
	"errors"
	"net"

	"petal/cluster/loop"
	"petal/cluster/wire"
)

// moveToLoop prepares a connection for its reader and its writer. If hosts wait for the connection's messages, it moves
// the connection to a loop. Raft stays off the loops, because the node's lease depends on raft. Background messages stay
// off the loops, because their handlers consult the maps of bricks.
func (c *conn) moveToLoop() {
	if c.gather != nil {
		c.gather.hold()
	}
	if c.class != wire.ClassReplicate && c.class != wire.ClassRequest {
		return
	}
	opt := c.bundle.opt()
	adopted, err := opt.Loops.Pick(loop.ForPeer).Adopt(c.raw)
	if err != nil {
		if !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, net.ErrClosed) {
			opt.Log.Warn("a connection to another node runs outside the event loop, and uses more CPU time", "peer", c.bundle.peer.id, "err", err)
		}
		return
	}
	if c.raw, c.queue.writer = adopted, adopted.Writer(); c.gather != nil {
		c.gather.Conn = adopted
	} else {
		c.net = adopted
	}
}

// read passes received messages to the handler until the connection closes.
func (c *conn) read() (err error) {
	if adopted, ok := c.raw.(*loop.Conn); ok {
		adopted.Reader().Run(func() { err = c.readMessages() })
		return err
	}
	return c.readMessages()
}

// write sends queued messages until the connection closes.
func (c *conn) write() (err error) {
	c.queue.writer.Run(func() { err = c.writeMessages() })
	return err
}

// writeVector writes all of v with as few system calls as the connection allows. It modifies v.
func writeVector(to net.Conn, v *net.Buffers) (int64, error) {
	if adopted, ok := to.(*loop.Conn); ok {
		n, err := adopted.WriteVector(*v)
		return int64(n), err
	}
	return v.WriteTo(to)
}
