package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"syscall"

	"petal/appliance/api"
	"petal/appliance/api/internal/protocol"
)

// Listen opens a socket at path with mode 0600. It replaces a socket that a dead process has left behind, but not
// one that accepts connections.
func Listen(path string) (net.Listener, error) {
	short, release, err := protocol.ShortPath(path)
	if err != nil {
		return nil, err
	}
	defer release()
	if conn, err := net.Dial("unix", short); err == nil {
		conn.Close()
		return nil, &api.Error{Kind: api.InUse, Message: fmt.Sprintf("admin socket %s: another process is listening there", path),
			Advice: "stop the other node, or choose another admin.socket"}
	}
	if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSocket == 0 {
		return nil, &api.Error{Kind: api.InUse, Message: fmt.Sprintf("admin socket %s: a file with that name exists and is not a socket", path),
			Advice: "choose another admin.socket"}
	} else if err == nil {
		if err := os.Remove(path); err != nil {
			return nil, err
		}
	}
	// The socket file gets the mode that the socket has when it is bound. Setting the mode first leaves no window
	// before a chmod, and needs no change of the umask.
	private := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var err error
		return errors.Join(c.Control(func(fd uintptr) { err = syscall.Fchmod(int(fd), 0o600) }), err)
	}}
	l, err := private.Listen(context.Background(), "unix", short)
	if err != nil {
		return nil, fmt.Errorf("admin socket %s: %w", path, err)
	}
	l.(*net.UnixListener).SetUnlinkOnClose(false) // the short path may be invalid by then
	return l, nil
}
