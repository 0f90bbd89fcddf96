package web

import (
	"fmt"
	"html/template"
	"net/url"
	"slices"
	"strings"
	"time"

	"petal/appliance/health"
	"petal/cluster/phrase"
)

// functions are available to templates. None returns template.HTML or a similar type, so all output is
// escaped.
var functions = template.FuncMap{
	"size": size, "rate": byteRate, "iops": iops, "latency": latency, "count": phrase.Count[int], "number": phrase.Number[int], "span": span,
	"when": when, "link": link, "static": static, "spans": spans, "percent": percent, "state": stateOf, "tone": toneOf,
	"forecast": forecast, "join": strings.Join, "lower": strings.ToLower, "health": health.Word,
	"sum": func(a, b float64) float64 { return a + b },
}

// size formats bytes with a non-breaking space before the unit.
func size(bytes uint64) string { return strings.Replace(phrase.Size(bytes), " ", "\u00a0", 1) }

func byteRate(bytes float64) string { return size(uint64(max(bytes, 0))) + "/s" }

func iops(n float64) string { return phrase.Number(int(n + 0.5)) }

// latency formats a time in seconds; 0 means that there were no commands.
func latency(seconds float64) string {
	switch {
	case seconds == 0:
		return "–"
	case seconds < 1e-3:
		return fmt.Sprintf("%.0f\u00a0µs", seconds*1e6)
	case seconds < 1:
		return fmt.Sprintf("%.1f\u00a0ms", seconds*1e3)
	}
	return fmt.Sprintf("%.1f\u00a0s", seconds)
}

// span formats a time in seconds, in the largest unit that fits at least twice.
func span(seconds float64) string {
	for _, u := range []struct {
		name    string
		seconds float64
	}{{"year", 365 * 86400}, {"month", 30 * 86400}, {"day", 86400}, {"hour", 3600}, {"minute", 60}} {
		if seconds >= 2*u.seconds {
			return phrase.Count(int(seconds/u.seconds+0.5), u.name)
		}
	}
	return phrase.Count(int(max(seconds, 0)+0.5), "second")
}

// when formats a time in the node's time zone, as the cluster's messages do.
func when(t time.Time) string { return t.Local().Format(time.DateTime) }

func percent(part, whole uint64) int {
	if whole == 0 {
		return 0
	}
	return int(min(100, float64(part)/float64(whole)*100+0.5))
}

// link returns the URL of a page, with a query made of key-value pairs. Names go in the query, where any
// character is safe. Empty values are omitted.
func link(path string, pairs ...any) string {
	query := url.Values{}
	for i := 0; i+1 < len(pairs); i += 2 {
		if value := fmt.Sprint(pairs[i+1]); value != "" {
			query.Add(fmt.Sprint(pairs[i]), value)
		}
	}
	return (&url.URL{Path: root + path, RawQuery: query.Encode()}).String()
}

func diskLink(name string) string { return link("disk", "name", name) }

func static(name string) string { return link("static/"+name, "v", staticVersion()) }

// textSpan is a part of a message. Code is set for text between backquotes.
type textSpan struct {
	Text string
	Code bool
}

func spans(message string) (out []textSpan) {
	parts := strings.Split(message, "`")
	if len(parts)%2 == 0 {
		return []textSpan{{Text: message}}
	}
	for i, p := range parts {
		out = append(out, textSpan{p, i%2 == 1})
	}
	return out
}

// appendNew appends the strings that the list does not contain yet.
func appendNew(list []string, more ...string) []string {
	for _, s := range more {
		if !slices.Contains(list, s) {
			list = append(list, s)
		}
	}
	return list
}
