package server

import (
	"context"
	"fmt"
	"net/http"
	"reflect"
	"strings"

	"petal/appliance/api"
)

// A narrow token has a prefix, a host or the role replica. Three things decide what it may do:
//
//   - The scopeRule of the route determines whether narrow tokens may use the operation at all. For the token of a
//     host, hostPermits does.
//   - The struct tag "scope" marks the names in the request and the response.
//   - The Scope, which the Service supplies, determines whether a name belongs to the token.
//
// docs/internals/tokens.md explains the design.

// scopeRule is the rule of a route for narrow tokens. The zero value is not valid, and admits no narrow token.
type scopeRule struct {
	open    bool // a token with a prefix may use the operation, if all names in the request are in its scope
	closed  bool // the operation concerns the whole cluster
	name    Kind // the kind of the parameter {name}, if the path has one
	replica bool // the role replica may use the operation, in addition to the role of the route
}

var (
	wholeCluster  = scopeRule{closed: true}
	ofNames       = scopeRule{open: true} // the path has no name
	ofDisk        = scopeRule{open: true, name: Disk}
	ofExports     = scopeRule{open: true, name: Exports}
	ofReplication = scopeRule{open: true, name: Replication}
	ofTarget      = scopeRule{open: true, name: Target}
	ofSchedule    = scopeRule{open: true, name: Schedule}
	ofGroup       = scopeRule{open: true, name: Group}
)

// orReplica returns a rule that also admits the role replica.
func orReplica(r scopeRule) scopeRule {
	r.replica = true
	return r
}

// Kind is the kind of object that a name stands for. It is also the value of the struct tag "scope".
type Kind string

// The kinds of names.
const (
	Disk        Kind = "disk"
	Exports     Kind = "exports"     // a disk together with the targets that export it
	Replication Kind = "replication" // a disk together with the other disks of its replication
	Target      Kind = "target"
	Schedule    Kind = "schedule"
	Group       Kind = "group"
	Host        Kind = "host" // an initiator or a group
)

// These are the other values of the tag. Each text in a request of an open route must have a tag.
const (
	noName      = "-"       // the text does not name anything that a scope limits
	onlyWide    = "cluster" // a narrow token must not set the field, and does not see it in a response
	otherPrefix = "other-"  // precedes a Kind; in a response, a name outside the scope is hidden
)

// Scope is the part of the cluster that a narrow token may use, as of one moment.
type Scope interface {
	// Includes reports whether the token may use the named object, or create it if it does not exist.
	Includes(kind Kind, name string) bool
	// IsPart reports whether a name has the form of the temporary disks that receive streams.
	IsPart(disk string) bool
	// Neighbours returns the names of the disks and targets that are outside the scope, but that a message about
	// an object in the scope may mention.
	Neighbours() []string
}

// Scoper is a Service that supports narrow tokens. Any other Service refuses all their requests.
type Scoper interface {
	Scope(api.Caller) Scope
}

// CallerOf returns the sender of the request that ctx belongs to. It returns the zero Caller, which is not narrow,
// if ctx does not belong to a request.
func CallerOf(ctx context.Context) api.Caller { return originOf(ctx).Caller }

// checkRule returns an error unless the caller's role and scope permit the operation.
func (c *call) checkRule() error {
	if c.Host != "" {
		return c.checkHostPermit()
	}
	if !includes(c.Role, c.required) && !(c.Role == api.Replica && c.rule.replica) {
		return NeedsRole(c.summary, c.required, c.Caller)
	}
	if c.Narrow() && (!c.rule.open || c.router.scoper == nil) {
		return NeedsWideToken(c.summary, c.Caller)
	}
	return nil
}

// NeedsRole returns the error for a caller who asks for something that needs a higher role.
func NeedsRole(what string, need api.Role, who api.Caller) *api.Error {
	advice := "`petal auth token create NAME --role " + string(need) + "` creates a token with that role"
	if need == creator {
		advice += "; a program that also deletes disks needs --role operator"
	}
	return &api.Error{Kind: api.Forbidden, Advice: advice,
		Message: fmt.Sprintf("%s: this needs the role %s, but %s has the role %s", what, need, who.Name, who.Role)}
}

// NeedsWideToken returns the error for a narrow token that asks for something that concerns the whole cluster.
func NeedsWideToken(what string, who api.Caller) *api.Error {
	return &api.Error{Kind: api.Forbidden, Message: fmt.Sprintf("%s: this concerns the whole cluster, but %s is limited to %s", what, who.Name, limitOf(who)),
		Advice: "use a token that was created without --prefix or --host, and not with the role replica"}
}

func limitOf(who api.Caller) string {
	switch {
	case who.Host != "":
		return "host " + who.Host + " and its disks"
	case who.Role != api.Replica:
		return fmt.Sprintf("names that begin with %q", who.Prefix)
	case who.Prefix != "":
		return fmt.Sprintf("its own replicas, whose names must begin with %q", who.Prefix)
	}
	return "its own replicas"
}

// checkNames returns an error unless every name in a request is in the caller's scope.
func (c *call) checkNames(in any) error {
	if !c.Narrow() {
		return nil
	}
	scope := c.router.scoper.Scope(c.Caller)
	return eachText(reflect.ValueOf(in), reflect.StructField{}, func(field reflect.StructField, text string) error {
		tag := tagOf(field, c.rule)
		switch tag {
		case noName:
			return nil
		case onlyWide, "":
			return NeedsWideToken(c.summary+" with the field "+strings.ToLower(field.Name), c.Caller)
		}
		if c.Host != "" && Kind(tag) == hostPermits[c.pattern()].adds {
			return nil
		}
		return c.checkName(scope, Kind(tag), text)
	})
}

// errOnlyAdds has the kind InUse, because a sender that runs petal 0.2 tries to delete the surplus snapshots of its
// replicas, and ignores only errors of that kind.
var errOnlyAdds = &api.Error{Kind: api.InUse, Message: "a token with the role replica cannot delete replicas or their snapshots",
	Advice: "this cluster deletes old snapshots of replicas by itself; to delete one earlier, use a token with the role operator"}

func (c *call) checkName(scope Scope, kind Kind, text string) error {
	name := nameIn(kind, text)
	part := scope.IsPart(name)
	switch {
	case !scope.Includes(kind, name):
		return outside(c.Caller, kind, name)
	case c.method == http.MethodDelete && c.Role == api.Replica && !part:
		return errOnlyAdds
	case c.method != http.MethodDelete && c.method != http.MethodGet && part: // a part does not count fully against a quota
		return &api.Error{Kind: api.Forbidden, Message: fmt.Sprintf("disk %q: petal reserves such names for incomplete transfers", name),
			Advice: "choose another name"}
	}
	return nil
}

// outside returns the error for a name outside the scope. The error is the same whether or not the object exists.
func outside(who api.Caller, kind Kind, name string) error {
	noun, advice := string(kind), "use a name with that prefix, or another token"
	switch {
	case who.Host != "" && kind == Disk:
		advice = fmt.Sprintf("`petal host show %s` lists its disks; an operator can give it another with `petal host set %[1]s --add-disk DISK`", who.Host)
	case who.Host != "" && kind == Group:
		noun, advice = "host", "name host "+who.Host+", or use another token"
	case who.Host != "":
		advice = "use another token"
	case who.Role == api.Replica && strings.HasPrefix(name, who.Prefix):
		return &api.Error{Kind: api.Forbidden, Message: fmt.Sprintf("disk %q: it is not a replica of %s, or was taken over", name, who.Name),
			Advice: fmt.Sprintf("choose another name; or, in the cluster that has the disk, run `petal replicate yield %s` unless it is a replica, "+
				"and then `petal disk set %[1]s --sender %s`", name, who.Access)}
	case kind == Exports:
		noun, advice = "disk", "the disk and all targets that export it must have that prefix"
	case kind == Replication:
		noun, advice = "disk", "all disks of the replication must have that prefix"
	case kind == Target:
		advice = "the name of a target must be the value of iscsi.iqn_base, a colon, and a name with that prefix; all its disks must have the prefix too"
	case kind == Schedule:
		advice = "the schedule and all its disks must have that prefix"
	case kind == Group, kind == Host:
		noun, advice = "group", "the group and all targets that use it must have that prefix"
	}
	return &api.Error{Kind: api.Forbidden, Message: fmt.Sprintf("%s %q: %s is limited to %s", noun, name, who.Name, limitOf(who)), Advice: advice}
}

// nameIn returns the name of the object in a text, which may also be DISK@SNAPSHOT or the URL of a LUN.
func nameIn(kind Kind, text string) string {
	if kind == Disk {
		text, _, _ = strings.Cut(text, "@")
	}
	if rest, isURL := strings.CutPrefix(text, "iscsi://"); isURL && kind == Target {
		if parts := strings.Split(rest, "/"); len(parts) == 3 {
			return parts[1]
		}
	}
	return text
}

// tagOf returns the scope tag of a field of a request. The rule supplies the tag of the parameter {name}. A
// field with a fixed set of values needs no tag.
func tagOf(field reflect.StructField, rule scopeRule) string {
	if field.Tag.Get("path") == "name" {
		return string(rule.name)
	}
	if tag := field.Tag.Get("scope"); tag != "" || field.Tag.Get("enum") == "" {
		return tag
	}
	return noName
}

// eachText calls f for each non-empty text in v, with the innermost struct field that holds the text. If a field
// has the tag onlyWide and any value, f is called once for the field. field is the field that holds v.
func eachText(v reflect.Value, field reflect.StructField, f func(reflect.StructField, string) error) (err error) {
	if v.IsZero() || field.Tag.Get("scope") == noName {
		return nil
	}
	if field.Tag.Get("scope") == onlyWide {
		return f(field, "")
	}
	switch v.Kind() {
	case reflect.String:
		return f(field, v.String())
	case reflect.Map, reflect.Interface: // these may hold any text
		return f(field, "")
	case reflect.Pointer:
		return eachText(v.Elem(), field, f)
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len() && err == nil; i++ {
			err = eachText(v.Index(i), field, f)
		}
	case reflect.Struct:
		for i := 0; i < v.NumField() && err == nil; i++ {
			if inner := v.Type().Field(i); inner.IsExported() || inner.Anonymous {
				err = eachText(v.Field(i), inner, f)
			}
		}
	}
	return err
}

// onlyWideTokens refuses narrow tokens for a handler that is not an operation.
func onlyWideTokens(what string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if who := CallerOf(r.Context()); who.Narrow() {
			writeError(w, NeedsWideToken(what, who))
			return
		}
		next.ServeHTTP(w, r)
	})
}
