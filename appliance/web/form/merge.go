package form

import (
	"context"
	"net/http"
	"net/url"
	"slices"

	"petal/appliance/api"
)

// A PUT request replaces an object as a whole, although the user has changed only some fields. The object may also have
// changed since the form was shown, or the user may have typed the name of an existing object into a blank form. A
// submitted form therefore applies the user's changes to the present values.

// merges reports whether an input of a PUT request is combined with its present value.
func (t *Task) merges(x field) bool {
	return t.op.Method == http.MethodPut && x.place == inBody && x.kind != secret && (t.identity != nil || x.isList())
}

// merge gives the inputs that the user has not changed their present values. It notes those that the form did not show.
func (f *Form) merge() {
	t := f.Task
	if !slices.ContainsFunc(t.inputs, t.merges) {
		return
	}
	present := f.present()
	for _, x := range t.inputs {
		if present == nil || !t.merges(x) {
			continue
		}
		shown, known := f.was[x.name]
		if !known && t.identity == nil {
			continue
		} else if !known {
			shown = x.split([]string{x.initial}, func(string) bool { return false })
		}
		now, typed := x.format(present.at(x.key)), f.values[x.name]
		f.was[x.name] = now
		switch {
		case slices.Contains(t.identity, x.key):
		case slices.Equal(typed, shown) && x.follows != "":
			f.values[x.name] = following(f.values[x.follows], field{}.format(present[x.follows]), now)
		case slices.Equal(typed, shown):
			if f.values[x.name] = now; !slices.Equal(now, shown) {
				f.kept = append(f.kept, `"`+x.label+`"`)
			}
		case x.isList() && known && x.follows == "": // keep what others have added or removed meanwhile
			removed := func(entry string) bool { return slices.Contains(shown, entry) && !slices.Contains(now, entry) }
			added := slices.DeleteFunc(slices.Clone(now), func(entry string) bool { return slices.Contains(shown, entry) || slices.Contains(typed, entry) })
			f.values[x.name] = append(slices.DeleteFunc(slices.Clone(typed), removed), added...)
		}
	}
}

// following returns one value for each key: the one that it has among the old keys, or else the key itself.
func following(keys, oldKeys, oldValues []string) []string {
	if len(oldValues) != len(oldKeys) {
		return oldValues
	}
	values := slices.Clone(keys)
	for i, key := range keys {
		if at := slices.Index(oldKeys, key); at >= 0 {
			values[i] = oldValues[at]
		}
	}
	return values
}

// empties reports whether the user has removed a value that the form's command would keep, or assume, if its flag were omitted.
func (f *Form) empties(x field) bool {
	if x.sticky && len(f.values[x.name]) == 0 {
		return !isZero(f.present()[x.key])
	}
	return f.Task.identity != nil && len(f.values[x.name]) == 0 && (len(f.was[x.name]) > 0 || x.zero != "" && x.initial != "")
}

// condition returns the context for the form's request. A change of a target's list then fails if the list has changed
// since merge has read it.
func (f *Form) condition() context.Context {
	if t := f.Task; f.value("target") == "" || !slices.ContainsFunc(t.inputs, t.merges) {
		return f.ctx
	}
	answer, _ := f.fetch("/v1/targets/" + url.PathEscape(f.value("target"))) // findSubjects has reported an error
	target, _ := answer.(map[string]any)
	version, _ := target["version"].(string)
	return api.IfVersion(f.ctx, version)
}
