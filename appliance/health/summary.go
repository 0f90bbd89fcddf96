package health

import (
	"fmt"
	"strconv"
	"strings"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

type conditionKey struct{ code, subject string }

func keyOf(c api.Condition) conditionKey {
	return conditionKey{c.Code, c.Subject.Kind + " " + c.Subject.ID}
}

// All returns the conditions of a status and of its disks, one for each code and subject.
func All(st api.Status) (out []api.Condition) {
	seen := map[conditionKey]bool{}
	add := func(list []api.Condition) {
		for _, c := range list {
			if !seen[keyOf(c)] {
				seen[keyOf(c)], out = true, append(out, c)
			}
		}
	}
	add(st.Conditions)
	for _, u := range st.Unhealthy {
		add(u.Health.Conditions)
	}
	return out
}

// Group is a condition together with the disks that have it.
type Group struct {
	api.Condition
	Disks []string // the first entry is "" if the condition was also added as a general one, without a disk
}

// Groups merges the conditions of many disks, most of which are the same. The zero value is empty.
type Groups struct {
	List  []*Group // in the order of their first appearance
	index map[string]*Group
}

// Add adds the conditions of a disk, or general ones if disk is empty.
func (g *Groups) Add(disk string, conditions ...api.Condition) {
	if g.index == nil {
		g.index = map[string]*Group{}
	}
	for _, c := range conditions {
		key := c.Code + c.Message
		// Merge only if everything but the disk's name is equal, because the fix for one disk can destroy the
		// data of another.
		if c.Subject.Kind == "disk" {
			key = c.Code + strings.Replace(c.String(), strconv.Quote(disk), "", 1)
		}
		group := g.index[key]
		if group == nil {
			group = &Group{Condition: c}
			g.index[key], g.List = group, append(g.List, group)
		}
		group.Disks, group.Fixes = append(group.Disks, disk), union(group.Fixes, c.Fixes)
	}
}

// Summary merges the conditions of a status and of its disks. It leaves out disks whose health is unknown.
func Summary(st api.Status) []*Group {
	var g Groups
	g.Add("", st.Conditions...)
	for _, u := range st.Unhealthy {
		if u.Health.State != api.DiskUnknown {
			g.Add(u.Disk, u.Health.Conditions...)
		}
	}
	return g.List
}

// Text returns the group's message, followed by the disks to which it applies. The list is omitted if the
// condition is general, applies to all disks, or already names its only disk. The parameter total is the number
// of disks that were added to the Groups.
func (g *Group) Text(total int) string {
	switch {
	case g.Disks[0] == "":
	case g.Subject.Kind == "disk" && len(g.Disks) > 1:
		return fmt.Sprintf("%s (the same applies to %s)", g.Message, phrase.Named("disk", g.Disks[1:]))
	case g.Subject.Kind != "disk" && len(g.Disks) < total:
		return fmt.Sprintf("%s (affects %s)", g.Message, phrase.Named("disk", g.Disks))
	}
	return g.Message
}

// Tagged returns a text with the code of its condition in front. Nodes of petal 0.2 send no codes.
func Tagged(code, text string) string {
	if code == "" {
		return text
	}
	return "[" + code + "] " + text
}
