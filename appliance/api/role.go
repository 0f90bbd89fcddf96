package api

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"syscall"
)

// Role says which operations a caller may use. Each role includes those before it.
type Role string

// The roles. Operations for onSocket are not part of the API over the network.
const (
	Viewer   Role = "viewer"   // sees everything except secrets
	Operator Role = "operator" // disks, targets, sessions, maintenance
	Admin    Role = "admin"    // members, operations that may lose data of nodes, access tokens
	onSocket Role = "socket"   // operations that only this machine needs or can know about
)

var roles = []Role{Viewer, Operator, Admin, onSocket}

// May reports whether the role includes another one.
func (r Role) May(what Role) bool {
	have, need := slices.Index(roles, r), slices.Index(roles, what)
	return need >= 0 && have >= need
}

// Caller is the sender of a request.
type Caller struct {
	Name string // for example "token ci" or "uid 0"
	Role Role
}

type (
	callerKey struct{}
	uidKey    struct{}
)

// ConnContext records who is connected. It is for the http.Server of an admin socket.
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
			ctx = context.WithValue(ctx, uidKey{}, who.Uid)
		}
	})
	return ctx
}

// fromSocket admits every request, because whoever can open the socket is the administrator.
func fromSocket(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who := Caller{"admin socket", onSocket}
		if uid, ok := r.Context().Value(uidKey{}).(uint32); ok {
			who.Name = fmt.Sprintf("uid %d", uid)
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), callerKey{}, who)))
	})
}

// Change describes a request to change something: who sent it, and the result. If a Service has a
// method Audited, that is called with each Change.
type Change struct {
	Who     string
	What    string      // the operation, for example "create disk"
	Request []slog.Attr // the request without its secrets
	Err     error       // nil if the change was made
}

const maxAuditValue = 200 // bytes of one value

// requestOf returns the parts of a request (path, query and body) for the log.
func requestOf(in any) (out []slog.Attr) {
	text, err := json.Marshal(in)
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	tree := map[string]any{}
	if err != nil || d.Decode(&tree) != nil {
		return nil
	}
	if body, ok := tree["Body"].(map[string]any); ok {
		delete(tree, "Body")
		maps.Copy(tree, body)
	}
	for _, key := range slices.Sorted(maps.Keys(tree)) {
		value := fmt.Sprint(tree[key])
		if name := strings.ToLower(key); tree[key] != nil && !strings.Contains(name, "secret") && name != "token" {
			out = append(out, slog.String(name, strings.ToValidUTF8(value[:min(len(value), maxAuditValue)], "")))
		}
	}
	return out
}
