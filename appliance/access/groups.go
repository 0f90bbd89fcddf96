package access

import (
	"context"
	"fmt"
	"slices"

	"petal/appliance/api"
	"petal/appliance/apierr"
	"petal/cluster/meta"
	"petal/cluster/meta/exports"
	"petal/cluster/meta/metapb"
	"petal/target"
)

type groups struct{ *core }

func (a groups) Groups(context.Context) ([]api.Group, error) {
	state, out := a.node.State(), []api.Group{}
	for _, g := range state.InitiatorGroups() {
		out = append(out, describeGroup(state, g.Name))
	}
	return out, nil
}

func describeGroup(s *meta.State, name string) api.Group {
	out := api.Group{Name: name, Initiators: append([]string{}, s.Initiators(name)...), Targets: []string{}}
	for _, t := range s.TargetsNaming(name) {
		out.Targets = append(out.Targets, t.Name)
	}
	return out
}

func (a groups) ChangeGroup(ctx context.Context, name string, c api.GroupChange) (api.Group, error) {
	name = Name(name)
	add, err := Names(c.Add)
	if err != nil {
		return api.Group{}, err
	}
	remove, err := Names(c.Remove)
	if err != nil {
		return api.Group{}, err
	}
	if err := a.checkMayJoin(ctx, name, add); err != nil {
		return api.Group{}, err
	}
	err = a.Commit(ctx, a.node.Submit(ctx, &metapb.ChangeGroup{Name: name, Add: add, Remove: remove}), "group changed", "group", name)
	return describeGroup(a.node.State(), name), err
}

func (a groups) DeleteGroup(ctx context.Context, name string) error {
	return a.Commit(ctx, a.node.Submit(ctx, &metapb.ChangeGroup{Name: Name(name), Delete: true}), "group deleted", "group", name)
}

// hostList is like Names, and also checks that the named groups exist.
func (a *core) hostList(ctx context.Context, names []string) ([]string, error) {
	list, err := Names(names)
	if err != nil || len(list) == 0 {
		return list, err
	}
	if err := a.node.Sync(ctx); err != nil { // a group or a host may have just been created through another node
		return nil, apierr.From(err)
	}
	return list, apierr.From(a.node.State().CheckGroups(list))
}

// Names normalizes the names of initiators and groups, so that case does not matter, and removes
// duplicates.
func Names(names []string) (list []string, err error) {
	for _, typed := range names {
		name, err := target.InitiatorName(typed)
		if group := Name(typed); exports.IsGroupName(group) {
			name = group
		} else if err != nil {
			return nil, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("initiator %q: %v", typed, err),
				Advice: "a Linux host stores its initiator name in /etc/iscsi/initiatorname.iscsi; " +
					"`petal host session list` shows the initiators that are logged in"}
		}
		if !slices.Contains(list, name) {
			list = append(list, name)
		}
	}
	return list, nil
}
