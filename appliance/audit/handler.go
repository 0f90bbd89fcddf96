package audit

import (
	"cmp"
	"context"
	"log/slog"
	"slices"

	"petal/appliance/api"
)

// Tee returns a logger that writes to log. Each logger that logging.Audit derives from it also adds its lines to the store.
func (s *Store) Tee(log *slog.Logger) *slog.Logger { return slog.New(tee{log.Handler(), s, false}) }

type tee struct {
	slog.Handler
	store *Store
	audit bool // the handler has the attribute audit=true
}

func (t tee) WithAttrs(attrs []slog.Attr) slog.Handler {
	return tee{t.Handler.WithAttrs(attrs), t.store, t.audit || slices.ContainsFunc(attrs, slog.Bool("audit", true).Equal)}
}

func (t tee) WithGroup(name string) slog.Handler {
	return tee{t.Handler.WithGroup(name), t.store, t.audit}
}

func (t tee) Handle(ctx context.Context, line slog.Record) error {
	if t.audit {
		t.store.Add(recordOf(line))
	}
	return t.Handler.Handle(ctx, line)
}

// These limits keep a record far smaller than a file, in bytes. The log may have more of a record than the store.
const (
	maxValue   = 4096
	maxKey     = 64
	maxDetails = 16 << 10 // of all keys and values
)

// changeMessage is the message of the lines about requests that change something.
const changeMessage = "asked for a change"

// recordOf converts a line of the audit log. docs/api.md lists the lines and their attributes.
func recordOf(line slog.Record) api.AuditRecord {
	r := api.AuditRecord{Time: line.Time.UTC(), Kind: api.AuditAccess, What: line.Message}
	fields := map[string]*string{"who": &r.Who, "from": &r.From, "via": &r.Via, "what": &r.What, "outcome": &r.Outcome, "why": &r.Outcome, "err": &r.Outcome}
	room := maxDetails
	detail := func(a slog.Attr) {
		key, value := api.Excerpt(a.Key, maxKey), api.Excerpt(a.Value.String(), maxValue)
		if r.Details == nil {
			r.Details = map[string]string{}
		}
		if size := len(key) + len(value); size <= room {
			r.Details[key], room = value, room-size
		} else {
			r.Details["omitted"] = "further values are only in the node's log"
		}
	}
	line.Attrs(func(a slog.Attr) bool {
		if field := fields[a.Key]; field != nil {
			*field = api.Excerpt(a.Value.String(), maxValue)
		} else if a.Value.Kind() == slog.KindGroup {
			for _, member := range a.Value.Group() {
				detail(member)
			}
		} else {
			detail(a)
		}
		return true
	})
	switch {
	case line.Level >= slog.LevelWarn || !slices.Contains([]string{"", "done", "started"}, r.Outcome):
		r.Kind, r.Outcome = api.AuditRefused, cmp.Or(r.Outcome, "refused")
	case line.Message == changeMessage:
		r.Kind = api.AuditChange
	}
	r.Outcome = cmp.Or(r.Outcome, "done")
	return r
}
