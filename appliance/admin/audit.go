package admin

import (
	"context"
	"log/slog"
	"net/netip"

	"petal/appliance/api/server"
	"petal/cluster/meta"
)

// audit records the caller and the outcome of each request.
type audit struct{ *core }

// Attribute makes the events of a request name its sender.
func (a audit) Attribute(ctx context.Context, who string, from netip.Addr) context.Context {
	if from.IsValid() {
		return meta.WithCaller(ctx, who+" from "+from.String())
	}
	return meta.WithCaller(ctx, who+" on "+a.conf.Node.Name)
}

// Audited logs a record of the audit. docs/api.md describes the lines.
func (a audit) Audited(c server.Change) {
	message, outcome := "asked for a change", "done"
	if c.Read {
		message = "asked to read"
	}
	switch {
	case c.Err != nil:
		outcome = c.Err.Error()
	case c.Started:
		outcome = "started"
	}
	attrs := []any{"who", c.Who, "what", c.What, slog.Any("request", slog.GroupValue(c.Request...)), "outcome", outcome, "from", c.From}
	if c.Via != "" {
		attrs = append(attrs, "via", c.Via)
	}
	if c.Bytes > 0 {
		attrs = append(attrs, "bytes", c.Bytes)
	}
	a.auditLog.Info(message, attrs...)
}
