package config

import "strings"

// MaxHosts limits the names in cluster.hosts.
const MaxHosts = 256

// longestHostBytes is the longest name of an initiator (RFC 7143, section 4.2.7.1).
const longestHostBytes = 223

// hosts is the row for cluster.hosts. It converts the names to lower case, as the iSCSI login does.
var hosts = row{"hosts", func(c *Config, value any) error {
	const form = `write ["iqn.2026-11.com.example:host1", "iqn.2026-11.com.example:rack-1-*"]`
	list, err := wordList(value, "initiator names", form)
	if err != nil {
		return err
	}
	if len(list) > MaxHosts {
		return bad("a name that ends with * matches all names with that prefix", "more than %d names", MaxHosts)
	}
	c.Cluster.Hosts = nil
	for _, v := range list {
		odd := func(r rune) bool { return r < ' ' || r == 0x7f || r == '*' }
		s := strings.ToLower(v)
		if len(s) > longestHostBytes || strings.ContainsFunc(strings.TrimSuffix(s, "*"), odd) {
			return bad(form, "%q: a name must have 1 to %d printable bytes, and may have * only at its end", v, longestHostBytes)
		}
		c.Cluster.Hosts = append(c.Cluster.Hosts, s)
	}
	return nil
}, func(c *Config) any { return append([]string{}, c.Cluster.Hosts...) }}
