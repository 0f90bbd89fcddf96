package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/appliance/health"
	"petal/cluster"
	"petal/cluster/meta"
	"petal/cluster/meta/change"
	"petal/cluster/meta/layout"
	"petal/cluster/meta/metapb"
	"petal/cluster/phrase"
	"petal/placement"
)

// classes changes the classes of bricks.
type classes struct{ *core }

func parseClass(name string) (placement.Class, error) {
	class, err := placement.ParseClass(name)
	if err != nil {
		return "", &api.Error{Kind: api.Invalid, Message: err.Error(), Advice: "`petal drive class list` shows the classes of the cluster"}
	}
	return class, nil
}

func (a classes) SetBrickClass(ctx context.Context, node string, brick uint32, to api.ClassChoice) error {
	s := a.node.State()
	member, errNode := findNode(s, node)
	class, errClass := parseClass(to.Class)
	if err := cmp.Or(errNode, errClass); err != nil {
		return err
	}
	b, misplaced := member.Brick(brick), s.Misplaced(placement.Brick{Server: member.ID, Number: brick})
	if b.Class != class && len(s.PartsOn(member.ID, brick)) > len(misplaced) {
		if err := a.checkLeavesClass(ctx, s, member, b, class); err != nil {
			return err
		}
		api.Warn(ctx, fmt.Sprintf("the brick's data of class %s is moving to other bricks; `petal status --cluster` shows the progress", b.Class))
	}
	err := a.commit(ctx, a.node.Submit(ctx, &metapb.SetBrickClass{Node: member.Name, Brick: brick, Class: class.String()}),
		"class of brick set", "node", member.Name, "brick", brick, "class", class.String())
	// Nothing needs to be said while the only drives of a cluster get their class.
	after := a.node.State()
	if note := api.ClassNote(class.String(), s.DefaultClass().String(), after.DefaultClass().String()); err == nil && note != "" && len(after.Classes()) > 1 {
		api.Warn(ctx, note)
	}
	return err
}

func (a classes) SetDefaultClass(ctx context.Context, name string) error {
	class, err := parseClass(name)
	if err != nil {
		return err
	}
	return a.commit(ctx, a.node.Submit(ctx, &metapb.SetDefaultClass{Class: class.String()}), "default class set", "class", class.String())
}

// checkLeavesClass returns an error if the other bricks of b's class are too few or too small for the data of b.
func (a classes) checkLeavesClass(ctx context.Context, s *meta.State, member *layout.Node, b layout.Brick, to placement.Class) error {
	kind, why := api.InUse, health.ClassObstacle(s, member, b.Number, b.Class, time.Now())
	if why == "" {
		ctx, cancel := context.WithTimeout(ctx, copyingTimeout)
		defer cancel()
		used, total, space := uint64(0), uint64(0), cluster.ClassSpace(ctx, a.node, b.Class)
		for _, v := range layout.NodesWith(s.DataNodes(), b.Class) {
			c, answered := space[v.ID]
			if used, total = used+c.Used, total+c.Total; !answered {
				return nil
			}
		}
		left := total
		if b.OffersSpace() {
			left -= min(total, b.Capacity)
		}
		if used <= left/100*layout.FullPercent {
			return nil
		}
		kind, why = api.NoSpace, fmt.Sprintf("the class holds %s, and its other bricks have a size of only %s", phrase.Size(used), phrase.Size(left))
	}
	return &api.Error{Kind: kind, Message: fmt.Sprintf("brick %d of node %q cannot leave class %s: %s", b.Number, member.Name, b.Class, why),
		Advice: fmt.Sprintf("add drives to the class (`petal drive add --class %s`), or move disks out of it (`petal disk set NAME --class`); "+
			"`petal drive class rename %[1]s %s` changes all its bricks and disks at once", b.Class, to)}
}

// orLeaveClass returns the end of a hint about a class that has too few bricks, or "" if the cluster has no other class.
func orLeaveClass(s *meta.State) string {
	if len(s.Classes()) < 2 {
		return ""
	}
	return "; or move the disks to another class (`petal disk set NAME --class CLASS`, or --sealed-class for sealed data)"
}

func (a classes) RenameClass(ctx context.Context, name string, to api.ClassChoice) error {
	from, errFrom := parseClass(name)
	next, errNext := parseClass(to.Class)
	if err := cmp.Or(errFrom, errNext); err != nil {
		return err
	}
	s := a.node.State()
	merges := from != next && slices.Contains(s.Classes(), next)
	// A name that begins with hdd or ssd decides by itself. The latter is the way to correct a class that has no hard disks.
	inherits := (s.HardDisks(from) || merges && s.HardDisks(next)) && !next.HardDisks() && !strings.HasPrefix(string(next), "ssd")
	cmd := &metapb.RenameClass{From: from.String(), To: next.String(), HardDisks: inherits && s.Supports(change.HardDiskClasses)}
	err := a.commit(ctx, a.node.Submit(ctx, cmd), "class renamed", "from", from.String(), "to", next.String())
	if err == nil && inherits && !cmd.HardDisks {
		api.Warn(ctx, fmt.Sprintf("reads of class %s are no longer ordered for hard disks; until all nodes run petal 0.4, "+
			"that needs a name that begins with hdd", next))
	}
	if err == nil && merges {
		api.Warn(ctx, fmt.Sprintf("class %s existed already, so the disks of both classes will be spread over the bricks of both", next))
	}
	return err
}

// layout resolves the scheme and the classes that a request names, each of which may be empty. They default to those
// of the placement "from". If that is nil, the disk is new, and the scheme may remain empty, for the cluster to choose.
func (a *core) layout(ctx context.Context, from *placement.GMap, scheme, class, sealed string) (_ string, c placement.Classes, err error) {
	s := a.node.State()
	if c = placement.OneClass(s.DefaultClass()); from != nil {
		c = from.Classes
	}
	seals := strings.HasPrefix(scheme, api.AnyParity) || scheme == "" && from != nil && from.Scheme.Seals()
	keepsTier := c.Tiered() && seals
	if class != "" {
		if c.Copies, err = parseClass(class); err != nil {
			return "", c, err
		}
	}
	if sealed != "" {
		if c.Shards, err = parseClass(sealed); err != nil {
			return "", c, err
		}
	} else if !keepsTier {
		c.Shards = c.Copies
	}
	if scheme == "" && from != nil {
		scheme = from.Scheme.String()
	} else {
		var notes []string
		scheme, notes = chooseScheme(s, scheme, c.Shards, time.Now())
		for _, text := range notes {
			api.Warn(ctx, text)
		}
	}
	if kind, err := placement.ParseScheme(cmp.Or(scheme, s.DefaultScheme())); err == nil && class+sealed != "" {
		return scheme, c, apierr.From(s.CheckClasses(kind, c))
	}
	return scheme, c, nil // the cluster refuses an invalid scheme
}

// describeClasses returns the values of api.Disk.Class and api.Disk.SealedClass.
func describeClasses(c placement.Classes) (class, sealed string) {
	if c.Tiered() {
		return c.Copies.String(), c.Shards.String()
	}
	return string(c.Copies), ""
}
