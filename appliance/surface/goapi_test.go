package surface_test

import (
	"go/constant"
	"go/types"
	"regexp"
	"strings"
	"testing"
)

// serverHalf matches the names that package api exported for the API's server. They are not promised.
var serverHalf = regexp.MustCompile(`^api\.(\w*Service|Handler|RemoteHandler|Authenticator|Attributor|` +
	`Caller|Change|ConnContext|Listen|Warn|Excerpt|Error\.GetStatus)\b`)

// qualifiedName matches a name of the form package.Name.
var qualifiedName = regexp.MustCompile(`\b[a-z]\w*\.[A-Z]\w*`)

// TestGoAPI checks the exported declarations of the packages that other programs may import.
// A type may be renamed or moved if an alias keeps the old name.
func TestGoAPI(t *testing.T) {
	m := loadModule(t)
	public := []listedPackage{m.packages["petal/appliance/api"]}
	for _, prefix := range []string{"petal/journal", "petal/placement", "petal/target"} {
		public = append(public, m.below(prefix)...)
	}
	f, aliases := facts{}, map[string]string{}
	for _, p := range public {
		if p.Name == "main" || strings.Contains(p.ImportPath, "/internal") {
			continue
		}
		p.text(t) // for the cache of test results
		pkg, err := m.importer.Import(p.ImportPath)
		if err != nil {
			t.Fatal(err)
		}
		f.add("import %s %q", p.Name, p.ImportPath)
		for _, name := range pkg.Scope().Names() {
			if obj := pkg.Scope().Lookup(name); obj.Exported() {
				f.addObject(p.Name+"."+name, obj, aliases)
			}
		}
	}
	for line := range f {
		if serverHalf.MatchString(line) {
			delete(f, line)
		}
	}
	resolve := func(line string) string {
		return qualifiedName.ReplaceAllStringFunc(line, func(name string) string {
			if target, ok := aliases[name]; ok {
				return target
			}
			return name
		})
	}
	resolved := facts{}
	for line := range f {
		resolved[resolve(line)] = true
	}
	resolved.checkRenamed(t, "goapi", resolve)
}

// addObject lists one declaration. If it is an alias, addObject enters its target in aliases.
func (f facts) addObject(name string, obj types.Object, aliases map[string]string) {
	switch obj := obj.(type) {
	case *types.Const:
		f.add("%s const %s", name, typeText(obj.Type()))
		// The values of an enumeration are promised. Other constants are limits and defaults.
		if named, ok := types.Unalias(obj.Type()).(*types.Named); ok && named.Obj().Pkg() == obj.Pkg() && obj.Val().Kind() != constant.Float {
			f.add("%s = %s", name, obj.Val().ExactString())
		}
	case *types.Var:
		f.add("%s var %s", name, typeText(obj.Type()))
	case *types.Func:
		f.add("%s %s", name, typeText(obj.Type()))
	case *types.TypeName:
		if obj.IsAlias() {
			aliases[name] = typeText(types.Unalias(obj.Type()))
		}
		f.addType(name, types.Unalias(obj.Type()))
	}
}

func (f facts) addType(name string, typ types.Type) {
	switch under := typ.Underlying().(type) {
	case *types.Struct:
		f.add("%s type struct", name)
		for field := range under.Fields() {
			if field.Exported() {
				f.add("%s.%s field %s", name, field.Name(), typeText(field.Type()))
			}
		}
	case *types.Interface:
		// One line has all names, because a new method breaks the programs that implement the interface.
		var methods []string
		for method := range under.Methods() {
			if method.Exported() {
				methods = append(methods, method.Name())
			}
		}
		f.add("%s type interface %v", name, methods)
	default:
		f.add("%s type %s", name, typeText(under))
	}
	for receiver, typ := range map[string]types.Type{"value": typ, "pointer": types.NewPointer(typ)} {
		for method := range types.NewMethodSet(typ).Methods() {
			if obj := method.Obj(); obj.Exported() {
				f.add("%s.%s method of %s %s", name, obj.Name(), receiver, typeText(obj.Type()))
			}
		}
	}
}

// typeText formats a type without the names of parameters and results.
func typeText(typ types.Type) string {
	return types.TypeString(withoutNames(typ), (*types.Package).Name)
}

func withoutNames(typ types.Type) types.Type {
	sig, ok := typ.(*types.Signature)
	if !ok {
		return typ
	}
	unnamed := func(tuple *types.Tuple) *types.Tuple {
		var list []*types.Var
		for v := range tuple.Variables() {
			list = append(list, types.NewParam(0, nil, "", withoutNames(v.Type())))
		}
		return types.NewTuple(list...)
	}
	return types.NewSignatureType(nil, nil, nil, unnamed(sig.Params()), unnamed(sig.Results()), sig.Variadic())
}
