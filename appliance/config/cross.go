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
		if b.Capacity != 0 && b.Capacity <= b.Journal {
			r.fail(fmt.Sprintf("brick[%d].capacity", i), FormatSize(uint64(b.Capacity)), bad("make the capacity larger or the journal smaller", "no more than its journal of %s", FormatSize(uint64(b.Journal))))
		}
	}
}

// place is an address or a directory, with the key that sets it.
type place struct{ key, at string }

// checkAddresses refuses addresses if the node can't listen on all of them at once.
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
			what, advice := "listens there already", "remove one of the two"
			if p.at != other.at {
				what, advice = fmt.Sprintf("listens at %s: one takes in the other", other.at), "choose another port, or name single addresses in both"
			}
			r.fail(p.key, p.at, bad(advice, "%s %s", other.key, what))
			break
		}
	}
}

// Overlap reports whether two addresses (host:port) can't both be listened on. That is so if the
// ports are equal and the hosts are equal or one includes the other. An empty host and [::]
// include all addresses, and 0.0.0.0 includes those of IPv4. A text that is no address overlaps
// nothing.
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

// checkPaths refuses directories that conflict with each other.
func (r *reader) checkPaths(c *Config) {
	dir := filepath.Clean(c.Node.Dir)
	for i, b := range c.Bricks {
		key, path := fmt.Sprintf("brick[%d].path", i), filepath.Clean(b.Path)
		for j, other := range c.Bricks[:i] {
			if o := filepath.Clean(other.Path); within(path, o) || within(o, path) {
				r.fail(key, b.Path, bad("give every brick a directory of its own, each on its own disk", "brick[%d].path is %s", j, thereOr(o, path)))
				break
			}
		}
		below, inside := strings.CutPrefix(path, dir+"/")
		first, _, _ := strings.Cut(below, "/")
		switch {
		case path == dir:
			r.fail(key, b.Path, bad("use a directory below it: \""+dir+"/brick\"", "this is node.dir, which is not a brick"))
		case within(dir, path):
			r.fail(key, b.Path, bad("use a directory that nothing else is in: \""+path+"/brick\"", "node.dir is in it: %s", dir))
		case inside && slices.Contains(ownDirs, first):
			r.fail(key, b.Path, bad("use \""+dir+"/brick\"", "the node keeps its own state there"))
		}
		if within(filepath.Clean(c.Admin.Socket), path) {
			r.fail("admin.socket", c.Admin.Socket, bad("put it elsewhere: \""+DefaultSocket+"\"", "nothing else may be in %s, a brick's directory", key))
		}
	}
	if filepath.Clean(c.Admin.Socket) == dir {
		r.fail("admin.socket", c.Admin.Socket, bad("name a file in it: \""+dir+"/admin.sock\"", "this is node.dir"))
	}
}

// within reports whether a clean path is dir or lies below it.
func within(path, dir string) bool { return path == dir || strings.HasPrefix(path, dir+"/") }

func thereOr(other, path string) string {
	if other == path {
		return "there already"
	}
	return other + ": one is in the other"
}
