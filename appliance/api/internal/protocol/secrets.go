package protocol

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// IsSecret reports whether a field with the given name holds a secret. There is no other way to mark a field
// as secret. An operation whose request has such a field is automatically treated as taking secrets (see
// HasSecrets). If its response has one, the server checks the caller's token again before it answers.
func IsSecret(field string) bool {
	field = strings.ToLower(field)
	return strings.Contains(field, "secret") || strings.Contains(field, "password") || strings.HasSuffix(field, "token")
}

// HasSecrets reports whether a type has a secret field at any depth.
func HasSecrets(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		return HasSecrets(t.Elem())
	case reflect.Struct:
		for f := range t.Fields() {
			if (f.IsExported() || f.Anonymous) && (IsSecret(f.Name) || HasSecrets(f.Type)) {
				return true
			}
		}
	}
	return false
}

// TreeOf returns the JSON encoding of a struct as a tree of maps and slices, or nil if it cannot be encoded.
func TreeOf(v any) (tree map[string]any) {
	text, err := json.Marshal(v)
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	if err != nil || d.Decode(&tree) != nil {
		return nil
	}
	return tree
}

// Field is a string in the body of a request.
type Field struct {
	Place  string // such as "<disks[2]>"
	Value  string
	Secret bool
}

// FieldsOf lists the non-empty strings in a body that TreeOf has returned.
func FieldsOf(tree any) []Field { return fieldsOf(tree, "", false) }

func fieldsOf(tree any, place string, secret bool) (out []Field) {
	switch tree := tree.(type) {
	case string:
		if tree != "" {
			out = append(out, Field{"<" + place + ">", tree, secret})
		}
	case []any:
		for i, entry := range tree {
			out = append(out, fieldsOf(entry, fmt.Sprintf("%s[%d]", place, i), secret)...)
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(tree)) {
			out = append(out, fieldsOf(tree[key], strings.TrimPrefix(place+"."+key, "."), secret || IsSecret(key))...)
		}
	}
	return out
}
