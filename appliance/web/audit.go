package web

import (
	"context"
	"strings"
	"time"

	"petal/appliance/api"
)

// auditRows is the number of records that the audit page sorts, divides into pages and saves as CSV. The nodes do the
// search, so it covers all records.
const auditRows = 2000

var auditTones = map[api.AuditKind]tone{api.AuditChange: good, api.AuditAccess: neutral, api.AuditRefused: warning}

var auditTable = table[api.AuditRecord]{
	name: "records", empty: "There are no such records.",
	key: func(r api.AuditRecord) string { return r.Time.Format(time.RFC3339Nano) + " on " + r.Node },
	columns: []column[api.AuditRecord]{
		timeColumn("Time", func(r api.AuditRecord) time.Time { return r.Time }),
		textColumn("Kind", func(r api.AuditRecord) string { return string(r.Kind) }).
			showing(func(r api.AuditRecord) []piece { return []piece{badge(auditTones[r.Kind], string(r.Kind))} }),
		textColumn("Who", func(r api.AuditRecord) string { return r.Who }).
			adding(func(r api.AuditRecord) []piece { return []piece{hint(listed(r.From, r.Via))} }).styled("broad"),
		textColumn("What", func(r api.AuditRecord) string { return r.What }).
			adding(func(r api.AuditRecord) []piece { return []piece{hint(r.DetailText())} }),
		textColumn("Details", api.AuditRecord.DetailText).hidden(),
		textColumn("Outcome", func(r api.AuditRecord) string { return r.Outcome }),
		textColumn("Node", func(r api.AuditRecord) string { return r.Node }).styled("word"),
		textColumn("From", func(r api.AuditRecord) string { return r.From }).hidden(),
		textColumn("Via", func(r api.AuditRecord) string { return r.Via }).hidden(),
	},
}

// choice is one of several links that select what a page shows.
type choice struct {
	Label, URL string
	Current    bool
}

func auditPage(v *view) page {
	q := api.AuditQuery{Search: strings.TrimSpace(v.param("q")), Kind: api.AuditKind(v.param("kind")), Limit: auditRows}
	if text := v.param("until"); text != "" {
		var err error
		if q.Until, err = time.Parse(time.RFC3339, text); err != nil {
			return refused("Audit", &api.Error{Kind: api.Invalid, Message: "The parameter until is not a time such as 2027-01-31T14:00:00Z."})
		}
	}
	found := ask(v, func(ctx context.Context) (api.Audit, error) { return v.client().Records().Audit(ctx, q) })
	data := struct {
		Kinds []choice
		Notes []string
		Older string // the address of the next older records, if there are any
		Count int
		List  listing
	}{Notes: found.Notes(), Count: len(found.Records), List: auditTable.of(v, found.Records)}
	for _, k := range []struct {
		label string
		kind  api.AuditKind
	}{{"All", ""}, {"Changes", api.AuditChange}, {"Logins and reads", api.AuditAccess}, {"Refused", api.AuditRefused}} {
		data.Kinds = append(data.Kinds, choice{k.label, link("audit", "kind", k.kind, "q", q.Search), k.kind == q.Kind})
	}
	if found.More && data.Count > 0 {
		data.Older = link("audit", "kind", q.Kind, "q", q.Search, "until", found.Records[data.Count-1].Time.Format(time.RFC3339Nano))
	}
	return page{Title: "Audit", template: "audit", Data: data, static: true} // each refresh would add a record
}
