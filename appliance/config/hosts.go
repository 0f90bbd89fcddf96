package config

import "strings"

// MaxHosts limits the names in cluster.hosts.
const MaxHosts = 256

// longestHostBytes is the longest name of an initiator (RFC 7143, section 4.2.7.1).
const longestHostBytes = 223

// hosts is the row of cluster.hosts. It keeps the names in lower case, as logins have them.
var hosts = row{"hosts", func(c *Config, value any) error {
	const form = `write ["iqn.2026-11.com.example:host1", "iqn.2026-11.com.example:rack-1-*"]`
	list, ok := value.([]any)
	if !ok {
		return bad(form, "a list of initiator names is wanted here, this is %s", kindOf(value))
	}
	if len(list) > MaxHosts {
		return bad("a name that ends with * stands for all that begin like it", "more than %d names", MaxHosts)
	}
	c.Cluster.Hosts = nil
	for _, v := range list {
		s, ok := v.(string)
		if !ok {
			return bad(form, "%v is %s and no name", v, kindOf(v))
		}
		odd := func(r rune) bool { return r <= ' ' || r == 0x7f || r == ',' || r == '*' }
		if s = strings.ToLower(s); s == "" || len(s) > longestHostBytes || strings.ContainsFunc(strings.TrimSuffix(s, "*"), odd) {
			return bad(form, "%q: a name has 1 to %d bytes, no spaces or commas, and * only at its end", v, longestHostBytes)
		}
		c.Cluster.Hosts = append(c.Cluster.Hosts, s)
	}
	return nil
}, func(c *Config) any { return append([]string{}, c.Cluster.Hosts...) }}
