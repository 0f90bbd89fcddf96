package server

import (
	"reflect"

	"petal/appliance/api"
	"petal/appliance/api/internal/protocol"
)

// Operation describes a route, so that the dashboard can derive a form from it.
type Operation struct {
	Method, Path string
	Role         api.Role // the lowest role that may use it
	// CreatorFields lists the fields that the role creator may set, if that is the Role. The others need the role operator.
	CreatorFields []string
	// Input is a struct. Its fields have the tag path or query, except for the field Body, which is sent as JSON.
	Input reflect.Type
	// Answer is the type of the JSON response. It is nil if there is none.
	Answer reflect.Type
}

// Operations describes the operations that RemoteHandler offers for s. It calls no method of s.
func Operations(s api.Service) []Operation {
	r := &router{}
	for _, route := range routes(s) {
		if includes(api.Admin, route.role) {
			route.handler(r, route)
		}
	}
	all := make([]Operation, len(r.operations))
	for i, o := range r.operations {
		all[i] = Operation{Method: o.method, Path: o.path, Role: o.required, Input: o.input, CreatorFields: creatorFields[o.pattern()]}
		if body, ok := o.output.FieldByName(bodyKey); ok && !o.transfer {
			all[i].Answer = body.Type
		}
	}
	return all
}

// IsSecret reports whether the field of a request or a response with the given name holds a secret.
func IsSecret(field string) bool { return protocol.IsSecret(field) }
