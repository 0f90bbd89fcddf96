package surface_test

import (
	"cmp"
	"fmt"
	"go/types"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"petal/cluster/meta/metapb"
)

// jsonDocuments lists the JSON that petal prints, sends or stores, apart from the API's. Most of it
// has private types, so each type is found by some of its keys and may be renamed or moved.
var jsonDocuments = map[string]string{
	"cli backup-serve":    "portal target secret wwid",
	"cli brick-check":     "blocks_compared",
	"cli brick-list":      "node path state",
	"cli cluster-recover": "recovered",
	"cli cluster-status":  "cluster nodes disks resync upgrade",
	"cli debug-bundle":    "file files missing",
	"cli error":           "exit_status",
	"cli setup":           "serving done",
	"cli status":          "version bricks problems space",
	"cli version":         "version go",
	"file disks":          "disk family block_size",
	"file growth":         "t used",
	"file hosts":          "initiators_by_target",
	"file identity":       "cluster server expelled",
	"file redirections":   "Nexus Source Sent",
	"peer moved-session":  "Kind Nexus Arrived",
	"peer join":           "secret request answer",
	"peer join-extra":     "release times",
	"stream header":       "since_id unsized",
	"webhook":             "cluster_id text",
}

// TestJSON checks the keys and types of jsonDocuments, and the keys of the results that commands
// print as a map.
func TestJSON(t *testing.T) {
	m, f := loadModule(t), facts{}
	var structs []*types.Struct
	for _, p := range m.below("petal") {
		if p.ImportPath != "petal/appliance/api" && p.Name != "metapb" && strings.Contains(p.text(t), `json:"`) {
			structs = append(structs, m.structs(t, p)...)
		}
	}
	for name, keys := range jsonDocuments {
		var found *types.Struct // the smallest match; a larger one may embed it
		for _, s := range structs {
			fields := jsonFields(s)
			lacks := func(key string) bool { return fields[key].typ == nil }
			if !slices.ContainsFunc(strings.Fields(keys), lacks) && (found == nil || len(fields) < len(jsonFields(found))) {
				found = s
			}
		}
		if found == nil {
			t.Errorf("%s: broken promise, no type has the keys %q", name, keys)
			continue
		}
		f.addFields(name+" ", found)
	}
	resultKey := regexp.MustCompile(`(?:\.done\(|onName\(|\.(?:result|line)\(map\[string\][\w\[\]]+\{)"(\w+)"`)
	for _, match := range resultKey.FindAllStringSubmatch(shippedText(t, "petal/appliance/cli"), -1) {
		f.add("cli result .%s", match[1])
	}
	f.check(t, "json")
}

type jsonField struct {
	typ      types.Type
	optional bool
}

// jsonFields returns the fields that package json writes for a struct, by key.
func jsonFields(s *types.Struct) map[string]jsonField {
	fields := map[string]jsonField{}
	for i := range s.NumFields() {
		field := s.Field(i)
		key, options, _ := strings.Cut(reflect.StructTag(s.Tag(i)).Get("json"), ",")
		if inner, ok := pointee(field.Type()).Underlying().(*types.Struct); ok && field.Embedded() && key == "" && inner != s {
			for key, promoted := range jsonFields(inner) {
				fields[key] = cmp.Or(fields[key], promoted)
			}
		} else if field.Exported() && key != "-" {
			fields[cmp.Or(key, field.Name())] = jsonField{field.Type(), strings.Contains(options, "omit")}
		}
	}
	return fields
}

func pointee(typ types.Type) types.Type {
	if p, ok := typ.(*types.Pointer); ok {
		return p.Elem()
	}
	return typ
}

func (f facts) addFields(path string, s *types.Struct) {
	for key, field := range jsonFields(s) {
		f.addJSON(path+"."+key+presence(!field.optional), field.typ)
	}
}

// addJSON lists the JSON of a Go type. It stops at the structs of package api, which routes.txt has.
func (f facts) addJSON(path string, typ types.Type) {
	typ = pointee(typ)
	if method, _, _ := types.LookupFieldOrMethod(typ, true, nil, "MarshalText"); method != nil {
		f.add("%s: string", path)
		return
	}
	switch under := typ.Underlying().(type) {
	case *types.Struct:
		if name := typeText(types.Unalias(typ)); strings.HasPrefix(name, "api.") {
			f.add("%s: %s", path, name)
		} else {
			f.addFields(path, under)
		}
	case *types.Slice:
		f.addJSON(path+"[]", under.Elem())
	case *types.Array:
		f.addJSON(fmt.Sprintf("%s[%d]", path, under.Len()), under.Elem())
	case *types.Map:
		f.addJSON(path+"{}", under.Elem())
	default:
		f.add("%s: %s", path, under)
	}
}

// TestProtobuf checks the numbers and types of the fields of the cluster state and its commands.
//
// A line has a path of field numbers, a type and the field's name. The path begins at a message
// that no other contains. Names are not stored, so a field may be renamed, but two fields may not
// exchange their numbers.
func TestProtobuf(t *testing.T) {
	messages := metapb.File_cluster_meta_metapb_meta_proto.Messages()
	contained := map[protoreflect.FullName]bool{}
	for i := range messages.Len() {
		for j := range messages.Get(i).Fields().Len() {
			field := messages.Get(i).Fields().Get(j)
			if field.IsMap() {
				field = field.MapValue()
			}
			if inner := field.Message(); inner != nil && inner != messages.Get(i) && inner.Name() != "State" && inner.Name() != "Command" {
				contained[inner.FullName()] = true
			}
		}
	}
	f, fields := facts{}, map[string]protoreflect.Descriptor{}
	for i := range messages.Len() {
		if m := messages.Get(i); !contained[m.FullName()] {
			f.addMessage(string(m.Name()), m, fields)
		}
	}
	f.checkRenamed(t, "protobuf", func(line string) string {
		words := strings.Fields(line)
		name := &words[len(words)-1]
		switch d := fields[words[0]].(type) {
		case protoreflect.FieldDescriptor:
			if d.ContainingMessage().Fields().ByName(protoreflect.Name(*name)) == nil {
				*name = string(d.Name())
			}
		case protoreflect.EnumValueDescriptor:
			if d.Parent().(protoreflect.EnumDescriptor).Values().ByName(protoreflect.Name(*name)) == nil {
				*name = string(d.Name())
			}
		}
		return strings.Join(words, " ")
	})
}

// addMessage lists the fields of a message, and enters each field and enum value in byPath.
func (f facts) addMessage(path string, m protoreflect.MessageDescriptor, byPath map[string]protoreflect.Descriptor) {
	for i := range m.Fields().Len() {
		field := m.Fields().Get(i)
		at, label := fmt.Sprint(path, ".", field.Number()), ""
		byPath[at] = field
		switch {
		case field.Cardinality() == protoreflect.Repeated:
			label = "repeated"
		case field.HasOptionalKeyword():
			label = "optional"
		case field.ContainingOneof() != nil:
			label = "oneof"
		}
		f.add("%s %s %s %s", at, label, field.Kind(), field.Name())
		if inner := field.Message(); inner != nil && inner != m && inner.Name() != "State" && inner.Name() != "Command" {
			f.addMessage(at, inner, byPath)
		}
		if enum := field.Enum(); enum != nil {
			for j := range enum.Values().Len() {
				value := enum.Values().Get(j)
				valuePath := fmt.Sprint(at, "=", value.Number())
				byPath[valuePath] = value
				f.add("%s %s", valuePath, value.Name())
			}
		}
	}
}
