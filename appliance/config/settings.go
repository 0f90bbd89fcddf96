package config

import (
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// group describes a table of the file, with one row for each valid key. An array group such as [[brick]] may
// occur any number of times.
type group struct {
	name string
	add  func(*Config) error // nil except for an array group; appends an element, which the rows then fill in
	rows []row
}

// row describes one key: how its value is checked and where it is stored. The value has one of the types of TOML:
// string, int64, float64, bool, time, slice or map. The function get returns the value in a form that the
// function set would accept.
type row struct {
	name string
	set  func(c *Config, value any) error
	get  func(c *Config) any
}

// groups describes the whole petal.toml. petal.toml.example explains the keys; a test checks that
// the two agree.
var groups = []group{
	{"node", nil, []row{
		chosenName(),
		text("dir", func(c *Config) *string { return &c.Node.Dir }, checkPath),
		duration("drain_timeout", func(c *Config) *time.Duration { return &c.Node.Drain }, 0, longestTimeout),
		toggle("drain_failing", func(c *Config) *bool { return &c.Node.DrainFailing }),
	}},
	{"cluster", nil, []row{
		text("listen", func(c *Config) *string { return &c.Cluster.Listen }, checkListen),
		text("advertise", func(c *Config) *string { return &c.Cluster.Advertise }, checkPeer),
		peers,
		text("site", func(c *Config) *string { return &c.Cluster.Site }, checkSite),
		hosts,
		toggle("plain", func(c *Config) *bool { return &c.Cluster.Plain }),
		toggle("witness", func(c *Config) *bool { return &c.Cluster.Witness }),
		duration("certificate_life", func(c *Config) *time.Duration { return &c.Cluster.CertificateLife }, shortestCertificate, longestCertificate),
		size("resync_rate", func(c *Config) *int64 { return &c.Cluster.ResyncRate }, 1<<20, 1<<40),
		duration("cold_after", func(c *Config) *time.Duration { return &c.Cluster.ColdAfter }, time.Second, 365*24*time.Hour),
		duration("initial_trash", func(c *Config) *time.Duration { return &c.Cluster.InitialTrash }, 0, 366*24*time.Hour),
	}},
	{"time", nil, append([]row{scale}, timeRows()...)},
	{"portal", addPortal, []row{
		text("listen", func(c *Config) *string { return &last(c.Portals).Listen }, checkListen),
		text("advertise", func(c *Config) *string { return &last(c.Portals).Advertise }, checkAdvertise),
		portalGroup,
	}},
	{"brick", addBrick, []row{
		text("path", func(c *Config) *string { return &last(c.Bricks).Path }, checkPath),
		size("journal", func(c *Config) *int64 { return &last(c.Bricks).Journal }, MinJournal, MaxJournal),
		text("journal_path", func(c *Config) *string { return &last(c.Bricks).JournalPath }, checkPath),
		size("capacity", func(c *Config) *int64 { return &last(c.Bricks).Capacity }, MinJournal, 1<<62),
		text("class", func(c *Config) *string { return &last(c.Bricks).Class }, checkClass),
	}},
	{"cache", nil, []row{
		size("size", func(c *Config) *int64 { return &c.Cache }, MinCache, 1<<44),
	}},
	{"iscsi", nil, []row{
		text("iqn_base", func(c *Config) *string { return &c.ISCSI.IQNBase }, CheckIQN),
		duration("nop_interval", func(c *Config) *time.Duration { return &c.ISCSI.NopInterval }, shortestNop, longestTimeout),
		duration("nop_timeout", func(c *Config) *time.Duration { return &c.ISCSI.NopTimeout }, shortestNop, longestTimeout),
		duration("login_timeout", func(c *Config) *time.Duration { return &c.ISCSI.LoginTimeout }, shortestNop, longestTimeout),
	}},
	{"admin", nil, []row{
		text("socket", func(c *Config) *string { return &c.Admin.Socket }, checkPath),
		text("metrics", func(c *Config) *string { return &c.Admin.Metrics }, checkListen),
		text("listen", func(c *Config) *string { return &c.Admin.Listen }, checkListen),
		text("certificate", func(c *Config) *string { return &c.Admin.Certificate }, checkPath),
		text("key", func(c *Config) *string { return &c.Admin.Key }, checkPath),
	}},
	{"notify", nil, notifyRows},
	{"log", nil, []row{
		logLevel,
		text("format", func(c *Config) *string { return &c.Log.Format }, checkFormat),
	}},
}

// timeRows returns the rows for the intervals in [time]. They check each interval by itself. The relations
// between the intervals are checked by package cluster/times, which this package must not import.
func timeRows() (rows []row) {
	for i, name := range TimeNames {
		rows = append(rows, duration(name, func(c *Config) *time.Duration { return &c.Time.Intervals[i] }, time.Millisecond, longestInterval))
	}
	return rows
}

func last[T any](s []T) *T { return &s[len(s)-1] }

func addPortal(c *Config) error {
	if len(c.Portals) == MaxPortals {
		return bad("remove some portals; an initiator uses at most four", "more than %d portals", MaxPortals)
	}
	c.Portals = append(c.Portals, Portal{})
	return nil
}

func addBrick(c *Config) error {
	if len(c.Bricks) == MaxBricks {
		return bad("to use more drives, run a second node on the machine", "more than %d bricks", MaxBricks)
	}
	c.Bricks = append(c.Bricks, Brick{})
	return nil
}

// text returns a row for a string value. The function check validates the value.
func text(name string, field func(*Config) *string, check func(string) error) row {
	return row{name, func(c *Config, value any) error {
		s, ok := value.(string)
		if !ok {
			return bad(fmt.Sprintf("put it in quotes: \"%v\"", value), "expected a string, found %s", kindOf(value))
		}
		if err := check(s); err != nil {
			return err
		}
		*field(c) = s
		return nil
	}, func(c *Config) any { return *field(c) }}
}

// chosenName returns the row for the node's name. Setting the name also sets Node.Named.
func chosenName() row {
	r := text("name", func(c *Config) *string { return &c.Node.Name }, CheckNodeName)
	set := r.set
	r.set = func(c *Config, value any) error {
		c.Node.Named = true
		return set(c, value)
	}
	return r
}

// toggle returns a row for true or false.
func toggle(name string, field func(*Config) *bool) row {
	return row{name, func(c *Config, value any) error {
		b, ok := value.(bool)
		if !ok {
			return bad("write true or false, without quotes", "expected true or false, found %s", kindOf(value))
		}
		*field(c) = b
		return nil
	}, func(c *Config) any { return *field(c) }}
}

// size returns a row for a number of bytes between least and most.
func size(name string, field func(*Config) *int64, least, most int64) row {
	const form = "write a size such as \"10GiB\", \"10G\" or \"10GB\" (GiB and G mean 2^30 bytes, GB means 10^9)"
	return row{name, func(c *Config, value any) error {
		var n uint64
		switch v := value.(type) {
		case int64:
			if v < 0 {
				return bad(form, "a size cannot be negative")
			}
			n = uint64(v)
		case string:
			var err error
			if n, err = ParseSize(v); err != nil {
				return bad(form, "%v", err)
			}
			// petal 0.1 read "65G" as 65 GB, not 65 GiB. If only the decimal value is within the limit, use
			// that value, so that the file stays valid.
			if decimal, err := ParseSize(v + "B"); err == nil && n > uint64(most) && decimal <= uint64(most) {
				n = decimal
			}
		default:
			return bad(form, "expected a size, found %s", kindOf(value))
		}
		if n < uint64(least) {
			return bad("omit the key to use the default", "must be at least %s", FormatSize(uint64(least)))
		}
		if n > uint64(most) {
			return bad("omit the key to use the default", "must be at most %s", FormatSize(uint64(most)))
		}
		*field(c) = int64(n)
		return nil
	}, func(c *Config) any { return *field(c) }}
}

// duration returns a row for a time between least and most.
func duration(name string, field func(*Config) *time.Duration, least, most time.Duration) row {
	const form = `write a time such as "10s" or "1m30s"`
	return row{name, func(c *Config, value any) error {
		s, ok := value.(string)
		if !ok {
			return bad(form, "expected a time in quotes, found %s", kindOf(value))
		}
		d, err := ParseDuration(s)
		if err != nil {
			return bad(err.Error(), "this is not a time")
		}
		if d < least || d > most {
			return bad(form, "must be between %v and %v", least, most)
		}
		*field(c) = d
		return nil
	}, func(c *Config) any { return field(c).String() }}
}

var portalGroup = row{"group", func(c *Config, value any) error {
	n, ok := value.(int64)
	if !ok || n < 1 || n > MaxPortalGroup {
		return bad("all portals of one node are normally in group 1", "the portal group must be a number from 1 to %d", MaxPortalGroup)
	}
	last(c.Portals).Group = uint16(n)
	return nil
}, func(c *Config) any { return last(c.Portals).Group }}

var scale = row{"scale", func(c *Config, value any) error {
	f, ok := value.(float64)
	if n, isInt := value.(int64); isInt {
		f, ok = float64(n), true
	}
	if !ok || !(f >= leastScale && f <= greatestScale) {
		return bad("write 1 for the default timing, or 2 to double the timeouts on a slow machine",
			"the scale must be a number from %v to %v", leastScale, greatestScale)
	}
	c.Time.Scale = f
	return nil
}, func(c *Config) any { return c.Time.Scale }}

var logLevel = row{"level", func(c *Config, value any) error {
	const levels = "one of \"debug\", \"info\", \"warn\", \"error\""
	s, ok := value.(string)
	if !ok || c.Log.Level.UnmarshalText([]byte(s)) != nil || strings.ContainsAny(s, "+-") {
		return bad("write "+levels, "unknown log level")
	}
	return nil
}, func(c *Config) any { return strings.ToLower(c.Log.Level.String()) }}

var peers = row{"peers", func(c *Config, value any) error {
	const form = "write [\"ADDRESS:PORT\", \"ADDRESS:PORT\"]"
	list, err := wordList(value, "addresses", form)
	if err != nil {
		return err
	}
	if len(list) > MaxPeers {
		return bad("it is enough to list a majority of the voting nodes", "more than %d addresses", MaxPeers)
	}
	c.Cluster.Peers = nil
	for _, s := range list {
		if err := checkPeer(s); err != nil {
			return bad(err.(problem).hint, "%q: %v", s, err)
		}
		c.Cluster.Peers = append(c.Cluster.Peers, s)
	}
	return nil
}, func(c *Config) any { return append([]string{}, c.Cluster.Peers...) }}

func checkFormat(s string) error {
	if s != "text" && s != "json" {
		return bad(`write "text" or "json"`, "unknown log format")
	}
	return nil
}

var nodeName = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$`)

func CheckNodeName(s string) error {
	if len(s) > longestNodeNameBytes || !nodeName.MatchString(s) {
		return bad("choose something like \"petal-1\"",
			"a node name is 1 to %d letters, digits, dots and dashes, with a letter or digit at both ends", longestNodeNameBytes)
	}
	return nil
}

func checkSite(s string) error {
	if len(s) > longestNodeNameBytes || !nodeName.MatchString(s) {
		return bad("choose something like \"rack-7\"",
			"a site is 1 to %d letters, digits, dots and dashes, with a letter or digit at both ends", longestNodeNameBytes)
	}
	return nil
}

var className = regexp.MustCompile(`^[a-zA-Z0-9_][a-zA-Z0-9_-]{0,31}$`)

func checkClass(s string) error {
	if !className.MatchString(s) {
		return bad(`choose a word such as "ssd" or "hdd"`, "a class is 1 to 32 letters, digits, dashes and underscores")
	}
	return nil
}

func checkPath(s string) error {
	if !filepath.IsAbs(s) {
		return bad("write an absolute path, starting with /", "a relative path would depend on where the daemon is started")
	}
	if filepath.Clean(s) == "/" {
		return bad("use a separate directory", "the root directory cannot be used")
	}
	return nil
}

func checkListen(s string) error {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		return bad("write ADDRESS:PORT, such as \"192.0.2.10:3260\" or \"[2001:db8::10]:3260\"", "this is not an address with a port")
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
		return bad("the standard iSCSI port is 3260", "%q is not a port; ports are numbers from 1 to 65535", port)
	}
	if host != "" && net.ParseIP(host) == nil {
		return bad("write the numeric address, so that the node can start without DNS", "%q is not an IP address", host)
	}
	return nil
}

// checkAdvertise checks an address that initiators connect to.
func checkAdvertise(s string) error { return checkReached(s, "initiators") }

// checkPeer checks an address that other nodes connect to.
func checkPeer(s string) error { return checkReached(s, "other nodes") }

func checkReached(s, who string) error {
	if err := checkListen(s); err != nil {
		return err
	}
	if host, _, _ := net.SplitHostPort(s); host == "" || net.ParseIP(host).IsUnspecified() {
		return bad("write the address that "+who+" connect to", "%s cannot connect to an unspecified address such as 0.0.0.0", who)
	}
	return nil
}

var iqn = regexp.MustCompile(`^iqn\.[0-9]{4}-(0[1-9]|1[0-2])\.[a-z0-9]([a-z0-9.-]*[a-z0-9])?(:[a-z0-9.:-]+)?$`)

// CheckIQN checks an iSCSI qualified name (RFC 7143 section 4.2.7.4, at most
// 223 bytes) in the normalized, lower-case form that goes over the wire.
func CheckIQN(s string) error {
	if len(s) > 223 || !iqn.MatchString(s) {
		return bad("a name looks like \"iqn.2026-11.com.example:storage\": a year and month, "+
			"your domain name in reverse order, and any name in lower case",
			"this is not an iSCSI qualified name")
	}
	return nil
}

func kindOf(value any) string {
	switch value.(type) {
	case string:
		return "a string"
	case int64, float64:
		return "a number"
	case bool:
		return "true or false"
	case map[string]any:
		return "a table"
	case []any, []map[string]any:
		return "a list"
	}
	return "something else"
}

// CheckAddress checks an address that other nodes connect to.
func CheckAddress(s string) error { return checkPeer(s) }

// CheckPortal checks an address to listen on, "host:port" with a numeric or empty host.
func CheckPortal(s string) error { return checkListen(s) }
