package web

import (
	"fmt"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// job is background work in progress, as the pages show it.
type job struct {
	Title, Detail string
	Link          string // URL of the page with details
	Percent       int    // unknownShare if the progress is unknown
	Trouble       string // why the work is stalled
}

const unknownShare = -1

func (v *view) jobs() (out []job) {
	l := v.d.lists
	moves := read(v, &l.moves)
	for _, c := range moves.Copying {
		out = append(out, copyingJob(c))
	}
	for _, n := range read(v, &l.nodes) {
		out = append(out, drainJobs(n)...)
	}
	for _, m := range moves.Moves {
		detail := phrase.Count(m.Links, "link")
		if m.Bytes > 0 {
			detail += ", about " + size(m.Bytes)
		}
		out = append(out, job{Title: moveTitle(m), Detail: detail + " left", Link: link("node", "name", m.To), Percent: unknownShare})
	}
	for _, d := range read(v, &l.disks) {
		if d.Copy != nil {
			out = append(out, diskCopyJob(d))
		}
	}
	for _, r := range read(v, &l.replications) {
		if r.Sending != "" || r.Error != "" {
			out = append(out, job{Title: "Replication of " + phrase.Some(r.Disks), Detail: strings.TrimSpace(r.Sending + " to " + phrase.Some(r.To)),
				Link: link("replications"), Percent: unknownShare, Trouble: r.Error})
		}
	}
	if s := read(v, &l.status).Scrub; s != nil && s.Due > 0 {
		out = append(out, scrubJob(*s))
	}
	return out
}

func copyingJob(c api.Copying) job {
	j := job{Title: c.Node + " is copying missing data", Link: link("node", "name", c.Node), Percent: percent(c.Copied, c.Copied+c.Left),
		Detail: fmt.Sprintf("%s left at %s", size(c.Left), byteRate(c.Rate))}
	if c.Seconds > 0 {
		j.Detail += ", about " + span(c.Seconds)
	}
	switch {
	case c.Full:
		j.Trouble = "its drive is full: free some space on it"
	case c.Unrecoverable > 0:
		j.Trouble = size(c.Unrecoverable) + " of this data cannot be copied, because no node has it"
	}
	return j
}

func drainJobs(n api.Node) (out []job) {
	drain := func(what string, links int, next string) {
		j := job{Title: "Drain of " + what, Link: link("node", "name", n.Name), Percent: unknownShare, Detail: phrase.Count(links, "link") + " left"}
		if links == 0 {
			j.Percent, j.Detail = 100, "it is empty: `"+next+"` removes it"
		}
		out = append(out, j)
	}
	if n.Draining {
		drain(n.Name, n.Links, "petal node remove "+n.Name)
		return out
	}
	for _, b := range n.Bricks {
		if b.Draining {
			drain(fmt.Sprintf("drive %d of %s", b.Number, n.Name), b.Links, fmt.Sprintf("petal drive remove %s %d", n.Name, b.Number))
		}
	}
	return out
}

func moveTitle(m api.Move) string {
	switch {
	case m.From == "":
		return "New copies for " + m.To
	case m.From == m.To:
		return fmt.Sprintf("Move within %s, from %s to %s", m.To, m.FromBrick, m.ToBrick)
	}
	return fmt.Sprintf("Move from %s to %s", m.From, m.To)
}

func diskCopyJob(d api.Disk) job {
	c := d.Copy
	j := job{Title: fmt.Sprintf("Copy of %s to %s", c.Of, d.Name), Link: link("disk", "name", d.Name), Percent: c.Percent,
		Detail: fmt.Sprintf("pass %d", c.Pass), Trouble: c.Waits}
	if c.Verifying {
		j.Percent, j.Detail = c.Verified, "reading the new data back"
	}
	if c.Replaces {
		j.Title, j.Link = fmt.Sprintf("Copy of %s to the scheme %s", c.Of, d.Scheme), link("disk", "name", c.Of)
	}
	return j
}

func scrubJob(s api.Scrub) job {
	j := job{Title: "Scrub", Link: link("scrub"), Percent: percent(uint64(max(s.Links-s.Due, 0)), uint64(s.Links)),
		Detail: fmt.Sprintf("%d of %s are due", s.Due, phrase.Count(s.Links, "link"))}
	if s.Paused > 0 {
		j.Detail += fmt.Sprintf("; %d are waiting for the scrub hours (%s UTC)", s.Paused, s.Between)
	}
	if s.Unserved > 0 {
		j.Trouble = phrase.Count(s.Unserved, "link") + " can't be scrubbed until a node is back"
	}
	return j
}

func timeLeft(seconds float64) string { return textIf(seconds > 0, ", about "+span(seconds)+" left") }

var jobTable = table[api.Job]{
	name: "jobs",
	key:  func(j api.Job) string { return j.Name + " of " + j.Node },
	columns: []column[api.Job]{
		textColumn("Job", func(j api.Job) string { return j.Name }).styled("word"),
		textColumn("Node", func(j api.Job) string { return j.Node }).linked("node").styled("word"),
		stateColumn("State", func(j api.Job) string { return j.State }),
		piecesColumn("Progress", func(j api.Job) []piece {
			rate := textIf(j.Rate > 0, ", "+byteRate(j.Rate))
			out := plain(textIf(j.Total > 0, fmt.Sprintf("%d of %d%s%s", j.Done, j.Total, rate, timeLeft(j.Seconds))))
			for _, item := range j.Items {
				share := textIf(item.Percent > 0, fmt.Sprintf(" (%d\u00a0%%%s)", item.Percent, timeLeft(item.Seconds)))
				out = append(out, hint(item.Name+" is "+item.State+share), trouble(item.Error), hint(item.Hint))
			}
			return out
		}),
		timeColumn("Last success", func(j api.Job) time.Time { return orZero(j.LastSuccess) }),
		piecesColumn("Last error", func(j api.Job) []piece {
			return []piece{pieceIf(j.LastFailure != nil, message(when(orZero(j.LastFailure))+": "+j.LastError))}
		}),
	},
}

func jobsPage(v *view) page {
	all := read(v, &v.d.lists.jobs)
	// Most jobs are idle, and must not push the others to a later page.
	idle := func(j api.Job) bool { return j.State == "waiting" }
	rows := append(where(all.Jobs, func(j api.Job) bool { return !idle(j) }), where(all.Jobs, idle)...)
	data := struct {
		Jobs   []job
		Silent []string
		List   listing
	}{v.jobs(), all.Silent, jobTable.of(v, rows).titled("Background jobs")}
	return page{Title: "Jobs", template: "jobs", Data: data}
}
