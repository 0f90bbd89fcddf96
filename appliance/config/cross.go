package config

import (
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
)

// crossCheck checks rules that involve more than one value.
func (r *reader) crossCheck(c *Config) {
	r.checkCluster(c)
	r.checkAddresses(c)
	r.checkPaths(c)
	r.checkMail(c.Notify)
	for i, b := range c.Bricks {
		if b.Capacity != 0 && b.Capacity <= b.Journal && b.JournalPath == "" {
			r.fail(fmt.Sprintf("brick[%d].capacity", i), FormatSize(uint64(b.Capacity)),
				bad("make the capacity larger or the journal smaller", "must be larger than the journal (%s)", FormatSize(uint64(b.Journal))))
		}
	}
}

// place is an address or a directory, with the key that sets it.
type place struct{ key, at string }

// checkAddresses rejects listen addresses that conflict with each other.
func (r *reader) checkAddresses(c *Config) {
	all := []place{{"cluster.listen", c.Cluster.Listen}, {"admin.metrics", c.Admin.Metrics}, {"admin.listen", c.Admin.Listen}}
	for i, p := range c.Portals {
		all = append(all, place{fmt.Sprintf("portal[%d].listen", i), p.Listen})
	}
	for i, p := range all {
		for _, other := range all[:i] {
			if !Overlap(p.at, other.at) {
				continue
			}
			what, advice := "already uses this address", "remove one of the two"
			if p.at != other.at {
				what, advice = fmt.Sprintf("listens at %s, which overlaps this address", other.at), "choose another port, or use specific addresses in both"
			}
			r.fail(p.key, p.at, bad(advice, "%s %s", other.key, what))
			break
		}
	}
}

// Overlap reports whether two listen addresses (host:port) conflict. They do if their ports are equal and one
// host equals or includes the other. An empty host and [::] include all addresses, and 0.0.0.0 includes all
// IPv4 addresses. An invalid address overlaps nothing.
func Overlap(a, b string) bool {
	x, xPort, ok := hostOf(a)
	y, yPort, also := hostOf(b)
	covers := func(x, y netip.Addr) bool { return x.IsUnspecified() && (x.Is6() || y.Is4()) }
	return ok && also && xPort == yPort && (x == y || covers(x, y) || covers(y, x))
}

func hostOf(address string) (ip netip.Addr, port string, ok bool) {
	host, port, err := net.SplitHostPort(address)
	if host == "" {
		host = "::"
	}
	ip, bad := netip.ParseAddr(host)
	return ip.Unmap(), strings.TrimLeft(port, "0"), err == nil && bad == nil
}

// ownDirs lists the directories below node.dir that the node uses itself.
var ownDirs = []string{"meta", "tls"}

func (r *reader) checkPaths(c *Config) {
	dir := filepath.Clean(c.Node.Dir)
	for i, b := range c.Bricks {
		key, path := fmt.Sprintf("brick[%d].path", i), filepath.Clean(b.Path)
		for j, other := range c.Bricks[:i] {
			if o := filepath.Clean(other.Path); within(path, o) || within(o, path) {
				r.fail(key, b.Path, bad("give each brick a separate directory on a separate drive", "brick[%d].path is %s", j, describeConflict(o, path)))
				break
			}
		}
		for j, other := range c.Bricks {
			if b.JournalPath != "" && within(filepath.Clean(b.JournalPath), filepath.Clean(other.Path)) {
				r.fail(fmt.Sprintf("brick[%d].journal_path", i), b.JournalPath, bad("use a directory outside all bricks, on a fast drive or a partition of one",
					"it is inside brick[%d], and would be erased together with that brick", j))
			}
		}
		below, inside := strings.CutPrefix(path, dir+"/")
		first, _, _ := strings.Cut(below, "/")
		switch {
		case path == dir:
			r.fail(key, b.Path, bad("use a directory below it: \""+dir+"/brick\"", "node.dir cannot also be a brick"))
		case within(dir, path):
			r.fail(key, b.Path, bad("use a directory that contains nothing else: \""+path+"/brick\"", "the brick would contain node.dir (%s)", dir))
		case inside && slices.Contains(ownDirs, first):
			r.fail(key, b.Path, bad("use \""+dir+"/brick\"", "the node keeps its own state there"))
		}
		if within(filepath.Clean(c.Admin.Socket), path) {
			r.fail("admin.socket", c.Admin.Socket, bad("put it elsewhere: \""+DefaultSocket+"\"", "the socket must not be inside a brick (%s)", key))
		}
	}
	if filepath.Clean(c.Admin.Socket) == dir {
		r.fail("admin.socket", c.Admin.Socket, bad("name a file in it: \""+dir+"/admin.sock\"", "this path is the directory node.dir"))
	}
}

// within reports whether a clean path is dir or lies below it.
func within(path, dir string) bool { return path == dir || strings.HasPrefix(path, dir+"/") }

func describeConflict(other, path string) string {
	if other == path {
		return "the same directory"
	}
	return other + ", and one brick must not contain another"
}
