package health

import (
	"fmt"
	"strings"

	"petal/cluster/meta"
)

// listed formats a list for people and shortens it if it is long.
func listed(names []string) string {
	const most = 8
	switch n := len(names); {
	case n > most:
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), n-most)
	case n > 1:
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	default:
		return strings.Join(names, "")
	}
}

func nodeNames(list []*meta.Node) (out []string) {
	for _, v := range list {
		out = append(out, v.Name)
	}
	return out
}

func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
