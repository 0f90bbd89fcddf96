package server

import (
	"fmt"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"petal/appliance/api"
)

// ScopeFaults lists the mistakes in the scope rules of a Service's routes, and returns the number of routes.
func ScopeFaults(s api.Service) (faults []string, routes int) {
	all := newRouter(http.NewServeMux(), s, "test", onSocket).operations
	for _, o := range all {
		for _, fault := range o.faults() {
			faults = append(faults, o.summary+": "+fault)
		}
	}
	return faults, len(all)
}

// Permits tries each route of a Service, and each field that the role creator or a host might set, with each kind of caller.
// It returns lines in the format of testdata/permits.txt, and the entries of the tables in permits.go that match nothing.
func Permits(s api.Service) (lines, stale []string) {
	known := map[string]bool{}
	for _, o := range newRouter(http.NewServeMux(), s, "test", onSocket).operations {
		lowest := func(host string, request reflect.Value) api.Role {
			for _, role := range []api.Role{viewer, creator, operator, admin, onSocket} {
				c := &call{operation: o, origin: origin{Caller: api.Caller{Role: role, Host: host}}}
				if c.checkRule() == nil && c.checkFields(request.Interface()) == nil {
					return role
				}
			}
			return "-"
		}
		request := reflect.New(o.input)
		role, hostRole := lowest("", request), lowest("web1", request)
		lines = append(lines, fmt.Sprintf("%s %s %s", role, hostRole, o.pattern()))
		known[o.pattern()] = true
		if role != creator && hostRole == "-" {
			continue
		}
		eachRequestField(request.Elem(), func(name string, value reflect.Value) {
			makeNonZero(value)
			lines = append(lines, fmt.Sprintf("%s %s %s %s", lowest("", request), lowest("web1", request), o.pattern(), name))
			value.SetZero()
			known[o.pattern()+" "+name] = true
		})
	}
	note := func(pattern string, fields []string) {
		for _, field := range append([]string{""}, fields...) {
			if entry := strings.TrimSpace(pattern + " " + field); !known[entry] {
				stale = append(stale, entry)
			}
		}
	}
	for pattern, fields := range creatorFields {
		note(pattern, fields)
	}
	for pattern, permit := range hostPermits {
		note(pattern, permit.fields)
	}
	return lines, stale
}

func makeNonZero(v reflect.Value) {
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString("x")
	case reflect.Pointer: // to a zero, which also asks for a change
		v.Set(reflect.New(v.Type().Elem()))
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
	case reflect.Struct:
		makeNonZero(v.Field(0))
	default:
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}

var (
	kinds = []Kind{Disk, Exports, Replication, Target, Schedule, Group, Host}
	// soundsLikeName matches the fields that must not have the tag noName.
	soundsLikeName = regexp.MustCompile(`^(.*Disks?|.*Targets?|Schedules?|Groups?|From|As|Initiators)$`)
	// unfiltered lists the structs that a list may hold although they have no field with a Kind.
	unfiltered = []reflect.Type{reflect.TypeFor[api.Node](), reflect.TypeFor[api.Login]()}
)

func (o *operation) faults() (out []string) {
	switch {
	case o.rule.open == o.rule.closed:
		return []string{"it has no scope rule"}
	case o.rule.closed && o.rule.replica:
		return []string{"the role replica cannot use a route that concerns the whole cluster"}
	case o.rule.closed:
		return nil
	}
	hasName := false
	eachField(o.input, func(f reflect.StructField) {
		switch tag := tagOf(f, o.rule); {
		case slices.Contains(kinds, Kind(tag)):
			hasName = true
		case tag == noName && soundsLikeName.MatchString(f.Name):
			out = append(out, fmt.Sprintf("the field %s seems to hold a name, but has the tag %q", f.Name, tag))
		case tag != noName && tag != onlyWide:
			out = append(out, fmt.Sprintf("the field %s needs a valid scope tag", f.Name))
		}
	})
	if o.method != http.MethodGet && !hasName {
		out = append(out, "it makes a change without naming an object, so it concerns the whole cluster")
	}
	if body, ok := o.output.FieldByName(bodyKey); ok && body.Type.Kind() == reflect.Slice && !slices.Contains(unfiltered, body.Type.Elem()) {
		filtered := false
		eachField(body.Type, func(f reflect.StructField) { filtered = filtered || slices.Contains(kinds, Kind(f.Tag.Get("scope"))) })
		if !filtered {
			out = append(out, "the entries of its list have no field with the kind of a name")
		}
	}
	if strings.Contains(o.path, "{name}") != (o.rule.name != "") {
		out = append(out, "its rule does not match the parameter {name}")
	}
	return out
}

// eachField calls f for each field of a type, at any depth, that can hold a text.
func eachField(t reflect.Type, f func(reflect.StructField)) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice || t.Kind() == reflect.Array {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return
	}
	for field := range t.Fields() {
		inner := field.Type
		for inner.Kind() == reflect.Pointer || inner.Kind() == reflect.Slice || inner.Kind() == reflect.Array {
			inner = inner.Elem()
		}
		switch tag := field.Tag.Get("scope"); {
		case !field.IsExported() && !field.Anonymous:
		case tag == noName || tag == onlyWide, inner.Kind() == reflect.String, inner.Kind() == reflect.Map, inner.Kind() == reflect.Interface:
			f(field)
		default:
			eachField(inner, f)
		}
	}
}
