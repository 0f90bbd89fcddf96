package export

import (
	"errors"
	"log/slog"
	"net"

	"petal/cluster/loop"
	"petal/target/session"
)

// adoptInto returns a target.Config.Adopt that spreads the sessions over the loops.
func adoptInto(loops *loop.Group, log *slog.Logger) func(net.Conn) (net.Conn, session.Runner, session.Runner) {
	return func(c net.Conn) (_ net.Conn, reader, pump session.Runner) {
		l := loops.Pick(loop.ForSession)
		adopted, err := l.Adopt(c)
		if err == nil {
			return adopted, adopted.Reader(), l.NewTask(loop.Send)
		}
		if !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, net.ErrClosed) {
			log.Warn("a session runs outside the event loop, and uses more CPU time", "peer", c.RemoteAddr().String(), "err", err)
		}
		return c, nil, nil
	}
}
