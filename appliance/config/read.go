package config

import (
	"fmt"
	"net"
	"slices"
	"strings"
)

// reader fills a Config from the decoded TOML tree. It collects all errors instead of stopping at the first.
type reader struct {
	config *Config
	lines  map[string]int // dotted key -> line
	errs   Errors
}

func (r *reader) fail(key string, value any, err error) {
	e := Error{Line: r.lines[key], Key: key, Problem: err.Error()}
	switch v := value.(type) {
	case nil, map[string]any, []any, []map[string]any:
	case string:
		e.Value = fmt.Sprintf("%q", v)
	default:
		e.Value = fmt.Sprint(v)
	}
	if key == webhookKey || key == passwordFileKey || webAddress.MatchString(e.Value) { // the value may be a secret, even under a misspelled key
		e.Value = ""
	}
	if p, ok := err.(problem); ok {
		e.Advice = p.hint
	}
	r.errs = append(r.errs, e)
}

func (r *reader) read(tree map[string]any) {
	for _, name := range sortedKeys(tree) {
		i := slices.IndexFunc(groups, func(g group) bool { return g.name == name })
		if i < 0 {
			r.unknown(name, "", tree[name])
			continue
		}
		r.readGroup(groups[i], tree[name])
	}
}

func (r *reader) readGroup(g group, value any) {
	if g.add == nil {
		table, ok := value.(map[string]any)
		if !ok {
			r.fail(g.name, value, bad("write ["+g.name+"] on a separate line, and put its keys below that line", "expected a table, found %s", kindOf(value)))
			return
		}
		r.readTable(g, g.name, table)
		return
	}
	list, ok := value.([]map[string]any)
	if !ok {
		r.fail(g.name, value, bad("write [["+g.name+"]] with two brackets", "expected a list of tables, found %s", kindOf(value)))
		return
	}
	for i, table := range list {
		path := fmt.Sprintf("%s[%d]", g.name, i)
		if err := g.add(r.config); err != nil {
			r.fail(path, nil, err)
			return
		}
		r.readTable(g, path, table)
		if name := g.rows[0].name; table[name] == nil { // the first key of a repeated table is required
			r.fail(path, nil, bad(fmt.Sprintf("add a line %s = \"...\"", name), "%s is missing", name))
		}
	}
}

func (r *reader) readTable(g group, path string, table map[string]any) {
	for _, name := range sortedKeys(table) {
		key := path + "." + name
		i := slices.IndexFunc(g.rows, func(row row) bool { return row.name == name })
		if i < 0 {
			r.unknown(key, g.name, table[name])
			continue
		}
		if err := g.rows[i].set(r.config, table[name]); err != nil {
			r.fail(key, table[name], err)
		}
	}
}

// unknown reports an unknown key, and suggests the most similar one.
func (r *reader) unknown(key, groupName string, value any) {
	name := key[strings.LastIndex(key, ".")+1:]
	var same, all []string // candidates in this group, and in all groups
	for _, g := range groups {
		if groupName == "" {
			same = append(same, g.name)
		}
		for _, row := range g.rows {
			all = append(all, g.name+"."+row.name)
			if g.name == groupName {
				same = append(same, row.name)
			}
		}
	}
	hint := "the valid keys here are " + strings.Join(same, ", ")
	if near := Nearest(name, same); near != "" {
		hint = fmt.Sprintf("did you mean %q?", near)
	} else if i := slices.IndexFunc(all, func(s string) bool { return strings.HasSuffix(s, "."+name) }); i >= 0 {
		hint = fmt.Sprintf("did you mean %q?", all[i])
	}
	if _, isTable := value.(map[string]any); !isTable && groupName == "" {
		hint += "; every key belongs in a table such as [node]"
	}
	r.fail(key, nil, bad(hint, "unknown key"))
}

func (r *reader) checkCluster(c *Config) {
	k := c.Cluster
	if len(k.Hosts) > 0 && k.Site == "" {
		r.fail("cluster.hosts", nil, bad("add site = \"NAME\" to [cluster]", "it needs cluster.site"))
	}
	if k.Listen == "" {
		for key, said := range map[string]bool{"advertise": k.Advertise != "", "plain": k.Plain, "witness": k.Witness, "peers": len(k.Peers) > 0} {
			if said {
				r.fail("cluster."+key, nil, bad("add listen = \"ADDRESS:PORT\" to [cluster]", "it needs cluster.listen"))
			}
		}
		return
	}
	if host, _, _ := net.SplitHostPort(k.Listen); k.Advertise == "" && (host == "" || net.ParseIP(host).IsUnspecified()) {
		r.fail("cluster.listen", k.Listen, bad("add advertise = \"ADDRESS:PORT\" to [cluster], or listen on that address",
			"other nodes cannot connect to an unspecified address such as 0.0.0.0"))
	}
	if k.Witness && len(c.Portals) > 0 {
		r.fail("portal[0]", nil, bad("remove either [[portal]] or cluster.witness", "a witness serves no disks"))
	}
	if k.Witness && len(c.Bricks) > 0 {
		r.fail("brick[0]", nil, bad("remove either [[brick]] or cluster.witness", "a witness holds no data"))
	}
}

func sortedKeys(m map[string]any) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}
