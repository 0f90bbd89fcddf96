package surface_test

import (
	"encoding/json"
	"path"
	"slices"
	"strings"
	"testing"
)

// These types hold the parts of an OpenAPI document that clients depend on.
type (
	document struct {
		Paths      map[string]map[string]operation
		Components struct{ Schemas map[string]*schema }
	}
	operation struct {
		OperationID string
		Security    []map[string][]string
		Parameters  []parameter
		RequestBody body
		Responses   map[string]body
	}
	parameter struct {
		Name, In string
		Required bool
		Schema   *schema
	}
	body struct {
		Content map[string]struct{ Schema *schema }
		Headers map[string]any
	}
	schema struct {
		Ref                  string `json:"$ref"`
		Type                 any    // a name, or a list of names
		Format               string
		Enum                 []any
		Default              any
		Required             []string
		Items                *schema
		Properties           map[string]*schema
		AdditionalProperties json.RawMessage // a schema, or a boolean
	}
)

// routeFacts lists the operations and schemas of an OpenAPI document.
func routeFacts(t *testing.T, text string) facts {
	var doc document
	if err := json.Unmarshal([]byte(text), &doc); err != nil {
		t.Fatal(err)
	}
	f := facts{}
	for route, methods := range doc.Paths {
		for method, op := range methods {
			f.addOperation(route+" "+strings.ToUpper(method), op)
		}
	}
	for name, s := range doc.Components.Schemas {
		f.addSchema("schema "+name, s)
	}
	return f
}

func (f facts) addOperation(route string, op operation) {
	f.add("%s id %s", route, op.OperationID)
	if len(op.Security) == 0 {
		f.add("%s only on the socket", route)
	}
	for _, requirement := range op.Security {
		for scheme, roles := range requirement {
			f.add("%s %s %v", route, scheme, roles)
		}
	}
	for _, p := range op.Parameters {
		f.addSchema(route+" "+p.In+" "+p.Name+presence(p.Required), p.Schema)
	}
	f.addBody(route+" request", op.RequestBody)
	for status, response := range op.Responses {
		f.add("%s response %s", route, status)
		f.addBody(route+" response "+status, response)
	}
}

func (f facts) addBody(name string, b body) {
	for mediaType, content := range b.Content {
		f.addSchema(name+" "+mediaType, content.Schema)
	}
	for header := range b.Headers {
		f.add("%s header %s", name, header)
	}
}

func (f facts) addSchema(name string, s *schema) {
	switch {
	case s == nil:
		f.add("%s", name)
		return
	case s.Ref != "":
		f.add("%s: %s", name, path.Base(s.Ref))
		return
	}
	f.add("%s: %v %s", name, s.Type, s.Format)
	for _, value := range s.Enum {
		f.add("%s: value %#v", name, value)
	}
	if s.Default != nil {
		f.add("%s: default %#v", name, s.Default)
	}
	if s.Items != nil {
		f.addSchema(name+" items", s.Items)
	}
	if values := new(schema); json.Unmarshal(s.AdditionalProperties, values) == nil {
		f.addSchema(name+" values", values)
	}
	for key, member := range s.Properties {
		f.addSchema(name+"."+key+presence(slices.Contains(s.Required, key)), member)
	}
}

// presence returns the mark that follows the name of a parameter or field: "?" if it is optional.
func presence(required bool) string {
	if required {
		return ""
	}
	return "?"
}
