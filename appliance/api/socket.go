package api

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"syscall"

	"petal/appliance/api/internal/protocol"
)

func dial(ctx context.Context, path string) (net.Conn, error) {
	short, release, err := protocol.ShortPath(path)
	if err == nil {
		defer release()
		var d net.Dialer
		var conn net.Conn
		if conn, err = d.DialContext(ctx, "unix", short); err == nil {
			return conn, nil
		}
	}
	advice := "check that the node is running (`systemctl start petal`); " +
		"`petal serve` and `petal demo` print their socket, which you can name with --admin or PETAL_ADMIN"
	if errors.Is(err, fs.ErrPermission) {
		advice = "only the node's user and root may open the socket; try with sudo"
	}
	return nil, &Error{Kind: Unreachable, Message: fmt.Sprintf("no node answers at %s: %v", path, rootCause(err)), Advice: advice}
}

func rootCause(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	return err
}
