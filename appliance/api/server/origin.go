package server

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"syscall"

	"petal/appliance/api"
)

// onSocket is the role of callers on the admin socket. It includes all other roles. Operations that
// require it are not served over the network.
const onSocket api.Role = "socket"

// includes reports whether the role have allows the operations that require the role need.
func includes(have, need api.Role) bool { return have == onSocket || have.May(need) }

// Attributor is a Service that needs to know its callers.
type Attributor interface {
	// Attribute returns the context for one request. who is the Name of its Caller, and from is the
	// zero Addr on the admin socket.
	Attribute(ctx context.Context, who string, from netip.Addr) context.Context
}

// origin identifies the sender of a request.
type origin struct {
	api.Caller
	from    string     // for the audit log
	address netip.Addr // zero on the socket
	// recheck returns an error if the token is no longer accepted. It is nil on the socket.
	recheck func(context.Context) error
}

type (
	originKey      struct{}
	credentialsKey struct{}
)

// originOf returns the origin of a request. Without one, the caller has no role.
func originOf(ctx context.Context) origin {
	o, _ := ctx.Value(originKey{}).(origin)
	return o
}

func (o origin) serve(next http.Handler, w http.ResponseWriter, r *http.Request) {
	next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), originKey{}, o)))
}

// ConnContext records the credentials of the connected process. It is for the http.Server of an admin socket.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	unix, ok := c.(*net.UnixConn)
	if !ok {
		return ctx
	}
	raw, err := unix.SyscallConn()
	if err != nil {
		return ctx
	}
	raw.Control(func(fd uintptr) {
		if who, err := syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED); err == nil {
			ctx = context.WithValue(ctx, credentialsKey{}, who)
		}
	})
	return ctx
}

// fromSocket admits every request, because any process that can open the socket has full access.
func fromSocket(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		o := origin{Caller: api.Caller{Name: "admin socket", Role: onSocket}, from: "admin socket"}
		if peer, ok := r.Context().Value(credentialsKey{}).(*syscall.Ucred); ok {
			o.Name, o.from = fmt.Sprintf("uid %d", peer.Uid), fmt.Sprintf("admin socket, pid %d", peer.Pid)
		}
		o.serve(next, w, r)
	})
}
