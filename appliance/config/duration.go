package config

import (
	"errors"
	"math"
	"regexp"
	"strings"
	"time"
)

const day = 24 * time.Hour

// durationUnits are the units of ParseDuration, in the singular.
var durationUnits = map[string]time.Duration{
	"ms": time.Millisecond, "msec": time.Millisecond, "millisecond": time.Millisecond,
	"s": time.Second, "sec": time.Second, "second": time.Second,
	"m": time.Minute, "min": time.Minute, "minute": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hour": time.Hour,
	"d": day, "day": day,
	"w": 7 * day, "wk": 7 * day, "week": 7 * day,
	"y": 365 * day, "yr": 365 * day, "year": 365 * day,
}

var durationTerm = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?)[\s\p{Zs}]*([A-Za-z]+)[\s\p{Zs}]*`)

var (
	errNoDuration   = errors.New("a time is a number with a unit, such as 30s, 15min, 1d12h or 1w")
	errMonths       = errors.New("months are not supported: write days, such as 30d; for minutes, write min")
	errLongDuration = errors.New("the longest time is 292 years")
)

// ParseDuration parses a length of time as people type it: everything that time.ParseDuration
// accepts, and sums of terms such as "15min", "1d12h" and "2 weeks". A day is 24 hours and a year
// is 365 days. The unit "M" is refused, because it means months to systemd and minutes to others.
// The error says what to write instead.
func ParseDuration(text string) (time.Duration, error) {
	text = strings.TrimSpace(text)
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	var sum time.Duration
	for first := true; first || text != ""; first = false {
		term := durationTerm.FindStringSubmatch(text)
		if term == nil {
			return 0, errNoDuration
		}
		text = text[len(term[0]):]
		name := strings.ToLower(term[2])
		if term[2] == "M" || strings.HasPrefix(name, "mo") {
			return 0, errMonths
		}
		if len(name) > 2 {
			name = strings.TrimSuffix(name, "s")
		}
		unit, ok := durationUnits[name]
		if !ok {
			return 0, errNoDuration
		}
		perMillisecond := unit / time.Millisecond
		d, err := time.ParseDuration(term[1] + "ms")
		if err != nil || d > (math.MaxInt64-sum)/perMillisecond {
			return 0, errLongDuration
		}
		sum += d * perMillisecond
	}
	return sum, nil
}
