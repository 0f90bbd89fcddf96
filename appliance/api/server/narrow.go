package server

import (
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"petal/appliance/api"
)

// hidden takes the place of a name that a narrow token must not learn.
const hidden = "(hidden)"

// narrowed returns the part of a response that the caller may see. It does not modify the response, which the Service
// may share with other callers.
func narrowed[O any](c *call, out O) O {
	if !c.Narrow() {
		return out
	}
	scope := c.router.scoper.Scope(c.Caller)
	if c.Host != "" {
		out = hostsPart(scope, out).(O)
	}
	v, _ := narrowValue(scope, reflect.ValueOf(out), "")
	return v.Interface().(O)
}

// hostsPart hides from the token of a host what it would learn about others through a target that they share. The name of
// an initiator may be all that protects their disks. A token with a prefix needs none of this, because it sees no such target.
func hostsPart(scope Scope, v any) any {
	shown := func(name string) string {
		if scope.Includes(Host, name) {
			return name
		}
		return hidden
	}
	allShown := func(names []string) []string {
		names = slices.Clone(names)
		for i, name := range names {
			names[i] = shown(name)
		}
		return names
	}
	switch x := v.(type) {
	case api.Target:
		x.Initiators = allShown(x.Initiators)
		x.Users = slices.DeleteFunc(slices.Clone(x.Users), func(u api.CHAPUser) bool { return !scope.Includes(Host, u.For) })
		x.LUNs = slices.DeleteFunc(slices.Clone(x.LUNs), func(l api.LUN) bool { return !scope.Includes(Disk, l.Disk) })
		for i, l := range x.LUNs {
			x.LUNs[i].Initiators = allShown(l.Initiators)
		}
		return x
	case []api.Login:
		x = slices.Clone(x)
		for i, l := range x {
			x[i].Initiator = shown(l.Initiator)
		}
		return x
	}
	return v
}

// narrowValue returns a copy of v without the things that are outside the scope. tag is the scope tag of the field
// that holds v. If the second result is false, v is about an object outside the scope, and the list that contains v
// must leave it out.
func narrowValue(scope Scope, v reflect.Value, tag string) (_ reflect.Value, included bool) {
	if tag == onlyWide {
		return reflect.Zero(v.Type()), true
	}
	if v.IsZero() || tag == noName {
		return v, true
	}
	switch v.Kind() {
	case reflect.String:
		kind, other := strings.CutPrefix(tag, otherPrefix)
		if kind == "" || scope.Includes(Kind(kind), nameIn(Kind(kind), v.String())) {
			return v, true
		}
		return reflect.ValueOf(hidden).Convert(v.Type()), other
	case reflect.Pointer:
		out := reflect.New(v.Type().Elem())
		elem, included := narrowValue(scope, v.Elem(), tag)
		out.Elem().Set(elem)
		return out, included
	case reflect.Slice:
		return narrowList(scope, v, tag)
	case reflect.Struct:
		return narrowStruct(scope, reflect.ValueOf(publicPart(v.Interface())))
	}
	return v, true
}

// narrowList leaves out the structs that are outside the scope. A list of names is in the scope only as a whole.
func narrowList(scope Scope, v reflect.Value, tag string) (_ reflect.Value, included bool) {
	out, included := reflect.MakeSlice(v.Type(), 0, v.Len()), true
	for i := range v.Len() {
		if elem, ok := narrowValue(scope, v.Index(i), tag); ok {
			out = reflect.Append(out, elem)
		} else if elem.Kind() == reflect.String {
			included = false
		}
	}
	return out, included
}

func narrowStruct(scope Scope, v reflect.Value) (_ reflect.Value, included bool) {
	out, included := reflect.New(v.Type()).Elem(), true
	out.Set(v)
	for i := range v.NumField() {
		if field := v.Type().Field(i); field.IsExported() {
			value, ok := narrowValue(scope, v.Field(i), field.Tag.Get("scope"))
			out.Field(i).Set(value)
			included = included && ok
		}
	}
	return out, included
}

// publicPart returns the fields of a report on the whole cluster that a narrow token needs in order to use its disks.
// It lists those fields, so that a new field is hidden by default. It returns other values unchanged.
func publicPart(v any) any {
	switch x := v.(type) {
	case api.Status:
		if x.State == api.StatusDegraded { // the caller cannot see the problems
			x.State = api.StatusOK
		}
		return api.Status{Node: x.Node, Version: x.Version, State: x.State, ClusterID: x.ClusterID, Access: x.Access,
			Cluster: api.Cluster{ID: x.Cluster.ID, Name: x.Cluster.Name, Quorum: x.Cluster.Quorum, Lease: x.Cluster.Lease, Release: x.Cluster.Release,
				Voters: []string{}},
			Unhealthy: x.Unhealthy, Lost: x.Lost, Portals: []api.Portal{}, Bricks: []api.Brick{}, Problems: []string{}, Conditions: []api.Condition{}}
	case api.Node:
		return api.Node{ID: x.ID, Name: x.Name, Kind: x.Kind, Site: x.Site, State: x.State, Silent: x.Silent, Vote: x.Vote, Self: x.Self,
			Release: x.Release, Portals: x.Portals, Draining: x.Draining, Maintenance: x.Maintenance, Addresses: []string{}, Bricks: []api.NodeBrick{}}
	case api.Space:
		classes := slices.Clone(x.Classes)
		for i := range classes {
			classes[i].Provision = nil
		}
		return api.Space{Capacity: x.Capacity, Classes: classes}
	}
	return v
}

// word matches the name of a disk or a target, with the name of a snapshot if one follows.
var word = regexp.MustCompile(`[a-z0-9][a-z0-9._:-]*(@[A-Za-z0-9._:+-]+)?`)

// hideNeighbours removes from messages the names that the caller must not learn.
func (c *call) hideNeighbours(texts ...*string) {
	if !c.Narrow() || !c.reached || len(texts) == 0 {
		return
	}
	names := c.router.scoper.Scope(c.Caller).Neighbours()
	for _, text := range texts {
		*text = word.ReplaceAllStringFunc(*text, func(found string) string {
			name, _, _ := strings.Cut(found, "@")
			if bare := strings.TrimRight(name, ".:"); slices.Contains(names, bare) { // punctuation may follow a name
				return hidden + name[len(bare):]
			} else if slices.Contains(names, name) {
				return hidden
			}
			return found
		})
	}
}

// narrowedWarnings is hideNeighbours for the quoted warnings of a response.
func (c *call) narrowedWarnings(quoted []string) []string {
	if !c.Narrow() {
		return quoted
	}
	texts := make([]*string, len(quoted))
	for i, q := range quoted {
		text, _ := strconv.Unquote(q) // api.Warn has quoted it
		texts[i] = &text
	}
	c.hideNeighbours(texts...)
	for i, text := range texts {
		quoted[i] = strconv.QuoteToASCII(*text)
	}
	return quoted
}
