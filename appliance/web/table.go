package web

import (
	"encoding/csv"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"petal/appliance/api"
)

// table is a list that supports search, paging and CSV export.
type table[T any] struct {
	name    string
	columns []string
	rows    func(*view) []T
	cells   func(T) []string // the CSV columns of a row
	text    int              // number of leading columns that a search covers
}

// rowsOnPage limits the rows on one page, so that pages load quickly however long a list is.
const rowsOnPage = 50

// listing is one page of a table.
type listing[T any] struct {
	Name           string
	Rows           []T
	Query          string
	Disk           string // the disk that the list is filtered by, if any
	First, Last    int    // row numbers among the matches, from 1
	Found          int
	Previous, Next string // addresses; empty if there is no such page
	CSV            string
}

// found returns the rows that contain all search words, ignoring case.
func (t table[T]) found(v *view) []T {
	const mostWords = 8
	words := strings.Fields(strings.ToLower(v.param("q")))
	rows := t.rows(v)
	if len(words) == 0 {
		return rows
	}
	words = words[:min(len(words), mostWords)]
	var out []T
	for _, row := range rows {
		text := strings.ToLower(strings.Join(t.cells(row)[:t.text], " "))
		if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(text, w) }) {
			out = append(out, row)
		}
	}
	return out
}

func (t table[T]) list(v *view) listing[T] {
	rows := t.found(v)
	pages := max(1, (len(rows)+rowsOnPage-1)/rowsOnPage)
	page, _ := strconv.Atoi(v.param("page"))
	page = min(max(page, 1), pages)
	l := listing[T]{Name: t.name, Query: v.param("q"), Disk: v.param("disk"), Found: len(rows),
		First: (page-1)*rowsOnPage + 1, Last: min(page*rowsOnPage, len(rows))}
	l.Rows, l.CSV = rows[l.First-1:l.Last], link(t.name+".csv", "q", l.Query, "disk", l.Disk)
	to := func(page int) string {
		return link(strings.TrimPrefix(v.r.URL.Path, root), "q", l.Query, "disk", l.Disk, "page", page)
	}
	if page > 1 {
		l.Previous = to(page - 1)
	}
	if page < pages {
		l.Next = to(page + 1)
	}
	return l
}

// serveCSV answers with all rows that the search finds, or with an error if the list can't be read.
func (t table[T]) serveCSV(v *view) {
	rows := t.found(v)
	if len(v.loadErrors) > 0 {
		http.Error(v.w, strings.Join(v.loadErrors, "\n"), http.StatusServiceUnavailable)
		return
	}
	v.w.Header().Set("Content-Type", "text/csv; charset=utf-8")
	v.w.Header().Set("Content-Disposition", "attachment; filename="+t.name+".csv")
	out := csv.NewWriter(v.w)
	out.Write(t.columns)
	for _, row := range rows {
		cells := t.cells(row)
		for i := range cells {
			cells[i] = asText(cells[i])
		}
		out.Write(cells)
	}
	out.Flush()
}

// asText inserts an apostrophe where a spreadsheet would otherwise see a formula. Some spreadsheets split
// lines at semicolons and tabs, so the text after those is treated as a cell too.
func asText(cell string) string {
	var out strings.Builder
	begins := true
	for _, r := range cell {
		if begins && strings.ContainsRune("=+-@＝＋－＠", r) {
			out.WriteByte('\'')
		}
		out.WriteRune(r)
		begins = strings.ContainsRune(";\t\r\n", r) || begins && (r == ' ' || r == '"')
	}
	return out.String()
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

func exportsOf(d api.Disk) string {
	var out []string
	for _, x := range d.Exports {
		out = append(out, fmt.Sprintf("%s/%d", x.Target, x.LUN))
	}
	return strings.Join(out, " ")
}

func labelsOf(s api.Snapshot) (out []string) {
	for _, key := range slices.Sorted(maps.Keys(s.Labels)) {
		out = append(out, key+"="+s.Labels[key])
	}
	return out
}

func decimal[N int | uint64](n N) string { return strconv.FormatUint(uint64(n), 10) }

var diskTable = table[api.Disk]{
	name: "disks", columns: []string{"name", "health", "scheme", "wwid", "exports", "size", "used", "snapshots", "created"}, text: 5,
	rows: func(v *view) []api.Disk { return read(v, &v.d.lists.disks) },
	cells: func(d api.Disk) []string {
		return []string{d.Name, d.Health.State, d.Scheme, d.WWID, exportsOf(d), decimal(d.Size), decimal(d.Used), decimal(d.Snapshots), stamp(d.Created)}
	},
}

var snapshotTable = table[api.Snapshot]{
	name: "snapshots", columns: []string{"snapshot", "labels", "clones", "created", "size", "own"}, text: 3,
	rows: func(v *view) []api.Snapshot { return v.snapshots(v.param("disk")) },
	cells: func(s api.Snapshot) []string {
		return []string{s.String(), strings.Join(labelsOf(s), " "), strings.Join(s.Clones, " "), stamp(s.Created), decimal(s.Size), decimal(s.Own)}
	},
}

var sessionTable = table[api.NodeSession]{
	name: "sessions", columns: []string{"initiator", "target", "node", "remote", "portal", "since"}, text: 5,
	rows: func(v *view) []api.NodeSession { return read(v, &v.d.lists.sessions) },
	cells: func(s api.NodeSession) []string {
		return []string{s.Initiator, s.Target, s.Node, s.Remote, s.Portal, stamp(s.Since)}
	},
}

var eventTable = table[api.Event]{
	name: "events", columns: []string{"kind", "node", "text", "mark", "time", "number", "by"}, text: 4,
	rows: func(v *view) []api.Event { return reversed(read(v, &v.d.lists.events)) },
	cells: func(e api.Event) []string {
		return []string{e.Kind, e.Node, e.Text, strings.TrimSuffix(e.Mark(), ": "), stamp(e.Time), decimal(e.Number), e.By}
	},
}

// snapshots returns the snapshots of a disk, or of all disks if disk is empty, newest first.
func (v *view) snapshots(disk string) []api.Snapshot {
	if disk == "" {
		return read(v, &v.d.lists.snapshots)
	}
	list, err := v.d.Source.Snapshots(v.r.Context(), disk)
	v.note(err)
	return reversed(list)
}

func reversed[T any](list []T) []T {
	list = slices.Clone(list)
	slices.Reverse(list)
	return list
}

func first[T any](list []T, n int) []T { return list[:min(n, len(list))] }
