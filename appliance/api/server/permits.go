package server

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"petal/appliance/api"
)

// The role creator and the tokens of hosts may do only what this file lists, so a new route or field is closed to
// them. What depends on the cluster state, such as which host may get a clone, is for the Service to check.

// creatorFields lists the fields that the role creator may set, for each route that has this role. The others need the role operator.
var creatorFields = map[string][]string{
	"POST /v1/disks":         append([]string{"from", "copy", "no_export", "labels"}, emptyDiskFields...),
	"PATCH /v1/disks/{name}": {"size"},
	"POST /v1/snapshots":     {"disks", "name", "labels"},

	"POST /v1/trash/entries/{name}/restore": {"as", "host", "no_export"},
	"POST /v1/restores": {"store", "backup", "until", "before", "origin", "secret_key", "salvage", "default_settings",
		"name", "host", "scheme", "class", "sealed_class", "home", "labels", "limits", "write_back", "read_only", "offload_by_map"},
}

var emptyDiskFields = []string{"name", "size", "host", "block_size", "scheme", "class", "sealed_class", "home", "write_back", "read_only"}

// hostPermit lets the token of a host use a route, whatever the route's own role is. The names in the request must be in the token's scope.
type hostPermit struct {
	role   api.Role // the lowest role of the token
	fields []string // that the token may set
	adds   Kind     // the names of this kind are new, and so not in the scope yet; the Service checks them
}

var hostPermits = map[string]hostPermit{
	"GET " + statusPath:             {role: viewer},
	"GET /v1/sync":                  {role: viewer},
	"GET /v1/nodes":                 {role: viewer},
	"GET /v1/disks":                 {role: viewer, fields: []string{"prefix", "label"}},
	"GET /v1/disks/{name}":          {role: viewer},
	"GET /v1/snapshots":             {role: viewer, fields: []string{"disk", "name", "cut"}},
	"GET /v1/targets/{name}":        {role: viewer},
	"GET /v1/targets/{name}/logins": {role: viewer},
	"GET /v1/groups":                {role: viewer},
	"GET /v1/hosts":                 {role: viewer},
	"GET /v1/hosts/{name}":          {role: viewer},
	"GET /v1/hosts/{name}/script":   {role: viewer, fields: []string{"portal"}},

	"POST /v1/hosts": {role: creator, fields: []string{"name", "system", "initiators"}, adds: Host},
	// A host gets no clones, because a snapshot may be from the time of another host. It sets no labels, because they select policies.
	"POST /v1/disks":         {role: creator, fields: emptyDiskFields, adds: Disk},
	"PATCH /v1/disks/{name}": {role: creator, fields: []string{"size"}},
	"POST /v1/snapshots":     {role: creator, fields: []string{"disks", "name", "labels"}},
}

func (o *operation) pattern() string { return o.method + " " + o.path }

// checkHostPermit is checkRule for the token of a host.
func (c *call) checkHostPermit() error {
	permit, listed := hostPermits[c.pattern()]
	switch {
	case !listed || c.router.scoper == nil:
		return notForHosts(c.summary, c.Caller)
	case !c.Role.May(permit.role):
		e := NeedsRole(c.summary, permit.role, c.Caller)
		e.Advice = fmt.Sprintf("`petal auth token create NAME --host %s --role %s` creates a token with that role", c.Host, permit.role)
		return e
	}
	return nil
}

func notForHosts(what string, who api.Caller) error {
	return &api.Error{Kind: api.Forbidden, Message: fmt.Sprintf("%s: %s belongs to host %s, and a host cannot do this", what, who.Name, who.Host),
		Advice: "run the command as root on a node, or use a token that was created without --host"}
}

// checkFields returns an error if a request sets a field that its caller may not set.
func (c *call) checkFields(in any) error {
	if c.Host == "" && (c.Role != creator || c.required != creator) {
		return nil
	}
	for _, field := range setFields(reflect.ValueOf(in).Elem()) {
		what := c.summary + " with the field " + field
		switch {
		case c.Host != "" && !slices.Contains(hostPermits[c.pattern()].fields, field):
			return notForHosts(what, c.Caller)
		case c.Host == "" && !slices.Contains(creatorFields[c.pattern()], field):
			return NeedsRole(what, operator, c.Caller)
		}
	}
	return nil
}

// setFields returns the names of the query parameters and of the fields of the body that are not zero in a request.
func setFields(request reflect.Value) (names []string) {
	eachRequestField(request, func(name string, value reflect.Value) {
		if !value.IsZero() {
			names = append(names, name)
		}
	})
	return names
}

// eachRequestField calls f for each value of a request, except for those in its path. It does not descend into the fields of the body.
func eachRequestField(request reflect.Value, f func(name string, value reflect.Value)) {
	for field, value := range request.Fields() {
		name, _, _ := strings.Cut(cmp.Or(field.Tag.Get("json"), field.Tag.Get("query"), field.Name), ",")
		switch {
		case field.Tag.Get("path") != "":
		case value.Kind() == reflect.Struct && (field.Anonymous || field.Name == bodyKey):
			eachRequestField(value, f)
		default:
			f(name, value)
		}
	}
}

// describePermits returns the text for /openapi.json about the fields that the role creator may set, or "".
func (o *operation) describePermits() string {
	if o.required != creator {
		return ""
	}
	return "The role creator may set these fields: " + strings.Join(creatorFields[o.pattern()], ", ") + ". The others need the role operator."
}
