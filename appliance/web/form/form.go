package form

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/cluster/phrase"
)

// MaxRows limits the number of objects to which one form is applied.
const MaxRows = 100

// Link leads to a form or another page.
type Link struct {
	Label string
	Path  string // relative to the dashboard's root, with the query
}

// ShowsScript reports whether the link leads to the script of a host, which holds a secret.
func (l Link) ShowsScript() bool { return strings.HasSuffix(l.Path, scriptParameter) }

// Form is a task with its subjects and values, for the duration of one request.
type Form struct {
	Task *Task
	// Choosing means that a subject is missing. The form then has one input, whose value belongs into its URL.
	Choosing bool
	Title    string
	About    []string // paragraphs that say what will happen
	Related  []Link
	Confirm  string  // what the user must type to confirm; empty if nothing
	Problems []error // what could not be read from the cluster

	ctx     context.Context
	client  *api.Client
	query   url.Values
	posted  url.Values // nil unless the form was submitted
	fetched map[string]response

	rows   []string            // the values of the last subject, if there are several
	object tree                // the last subject, if there is only one
	values map[string][]string // the entries of subjects and inputs, by name
	was    map[string][]string // the entries that the inputs had before the change; absent if they are unknown
	kept   []string            // the labels of the inputs to which merge has given another value than the form showed
}

// Open reads the present state of the subjects that query names. Other parameters of query prefill the fields. posted
// holds the submitted values, or is nil. The error is an *api.Error.
func (t *Task) Open(ctx context.Context, client *api.Client, query, posted url.Values) (*Form, error) {
	f := &Form{Task: t, ctx: ctx, client: client, query: query, posted: posted, fetched: map[string]response{}}
	if err := f.open(); err != nil {
		return nil, err
	}
	return f, nil
}

func (f *Form) open() error {
	f.values, f.was = map[string][]string{}, map[string][]string{}
	if err := f.findSubjects(); err != nil || f.Choosing {
		f.Title = f.Task.titleFor(f.query)
		return err
	}
	if f.posted == nil {
		f.prefill()
	} else {
		f.read()
		f.merge()
	}
	t := f.Task
	f.Title, f.Confirm = t.titleFor(f.query), f.expand(t.confirm)
	for paragraph := range strings.Lines(t.about) {
		if f.rows == nil || !strings.Contains(paragraph, "{.") {
			f.About = append(f.About, f.expand(strings.TrimSpace(paragraph)))
		}
	}
	if f.posted == nil {
		f.explainLink()
	}
	if slices.ContainsFunc(t.inputs, func(x field) bool { return x.confirms && f.values[x.name] != nil }) {
		f.Confirm = f.Subject()
	}
	if f.rows != nil {
		if f.About = append(f.About, "This applies to "+phrase.And(f.rows)+"."); f.Confirm != "" || t.confirm != "" || t.guard != nil {
			f.Confirm = f.Subject()
		}
		return nil
	}
	for _, hook := range []func(*Form){t.explain, t.guard} {
		if hook != nil {
			hook(f)
		}
	}
	return nil
}

func (f *Form) findSubjects() error {
	for i, s := range f.Task.subjects {
		var names []string
		for _, name := range f.query[s.name] {
			if name != "" && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
		switch {
		case len(names) == 0:
			f.Choosing = true
			return nil
		case len(names) > MaxRows:
			return invalid(fmt.Sprintf("A form applies to at most %d rows, but %d are selected.", MaxRows, len(names)), "Select fewer rows.")
		case len(names) > 1 && i == len(f.Task.subjects)-1:
			f.rows, f.object = names, nil
			return nil
		}
		f.values[s.name] = names[:1]
		found, err := f.find(s.pick, names[0])
		if err != nil {
			return err
		}
		f.values[s.name], f.object = []string{found.Value}, found.object
	}
	return nil
}

// Subject names the object of the form, or counts the objects. If there is none, it returns a word to confirm with.
// The user must type it if an input with Confirms is ticked.
func (f *Form) Subject() string {
	if len(f.Task.subjects) == 0 {
		return "yes"
	}
	last := f.Task.subjects[len(f.Task.subjects)-1].name
	if f.rows != nil {
		return phrase.Count(len(f.rows), wordFor(last))
	}
	return f.value(last)
}

// each returns a form for each object that f applies to, with the error of opening it.
func (f *Form) each(yield func(*Form, error) bool) {
	if f.rows == nil {
		yield(f, nil)
	}
	for _, name := range f.rows {
		one := &Form{Task: f.Task, ctx: f.ctx, client: f.client, query: maps.Clone(f.query), posted: f.posted, fetched: f.fetched}
		one.query.Set(f.Task.subjects[len(f.Task.subjects)-1].name, name)
		one.values, one.was = maps.Clone(f.values), f.was
		if !yield(one, one.findSubjects()) {
			return
		}
	}
}

// prefill takes the values from the URL, from the cluster, or from the table.
func (f *Form) prefill() {
	for _, x := range f.Task.inputs {
		given := f.query[x.name]
		if x.name == x.pick+"s" {
			given = slices.Concat(given, f.query[x.pick])
		}
		if x.kind != secret && given != nil {
			f.values[x.name] = f.split(x, given)
		}
	}
	present := f.present()
	for _, x := range f.Task.inputs {
		entries, given := f.values[x.name]
		before := x.split([]string{x.initial}, func(string) bool { return false })
		if present != nil && x.place == inBody && (x.kind != toggle || !f.Task.patches()) {
			before = x.format(present.at(x.key))
			f.was[x.name] = before
		}
		switch {
		case !given:
			f.values[x.name] = before
		case x.isList() && entries != nil: // a link adds to a list
			f.values[x.name] = append(slices.Clone(before), slices.DeleteFunc(entries, func(e string) bool { return slices.Contains(before, e) })...)
		}
	}
}

// explainLink names the fields in which the URL has changed a present value. Anybody can write a link, and the user
// would otherwise take its values for the cluster's.
func (f *Form) explainLink() {
	var labels []string
	for _, x := range f.Task.inputs {
		if f.changes(x) {
			labels = append(labels, `"`+x.label+`"`)
		}
	}
	if labels != nil {
		f.About = append(f.About, "The link that you followed has changed "+phrase.And(labels)+" in this form. Check that before you continue.")
	}
}

// present returns the values that the form changes, or nil if it creates something or they are unknown.
func (f *Form) present() tree {
	t := f.Task
	switch {
	case f.rows != nil || t.op.Method != http.MethodPut && !t.patches():
		return nil
	case t.current != nil:
		return treeOf(t.current(f))
	case len(t.subjects) > 0:
		return f.object
	}
	if _, readable := t.catalog.operations["GET "+t.op.Path]; !readable || strings.Contains(t.op.Path, "{") {
		return nil
	}
	answer, err := f.fetch(t.op.Path)
	f.note(err)
	list, _ := answer.([]any)
	for _, element := range list {
		object, _ := element.(map[string]any)
		differs := func(key string) bool {
			return !slices.ContainsFunc(field{}.format(object[key]), func(entry string) bool { return slices.Contains(f.values[key], entry) })
		}
		if !slices.ContainsFunc(t.identity, differs) {
			return object
		}
	}
	object, _ := answer.(map[string]any)
	return object
}

// wasPrefix begins the names of the hidden inputs that hold the values which a form has shown. They let the form
// send only what the user has changed, even if somebody else has changed another value meanwhile.
const wasPrefix = "was."

func (f *Form) read() {
	for _, x := range f.Task.inputs {
		f.values[x.name] = f.split(x, f.posted[x.name])
		if before, known := f.posted[wasPrefix+x.name]; known && x.kind != secret {
			f.was[x.name] = x.split(before, func(string) bool { return true })
		}
	}
}

func (f *Form) split(x field, typed []string) []string {
	var known []Option
	return x.split(typed, func(name string) bool {
		if known == nil {
			if known = append(f.offered(x), Option{}); x.open { // as on the command line, a group is never a part of an initiator's name
				known = append(known, f.offered(field{pick: "group"})...)
			}
		}
		return slices.ContainsFunc(known, func(o Option) bool { return strings.EqualFold(o.Value, name) })
	})
}

// value returns the first entry of a subject or an input.
func (f *Form) value(name string) string { return url.Values(f.values).Get(name) }

// changes reports whether the previous value of an input is known, and differs from the one in the form.
func (f *Form) changes(x field) bool {
	before, known := f.was[x.name]
	return known && !slices.Equal(slices.Sorted(slices.Values(f.values[x.name])), slices.Sorted(slices.Values(before)))
}

// sends reports whether the request contains an input.
func (f *Form) sends(x field) bool {
	now := f.values[x.name]
	if _, known := f.was[x.name]; known && f.Task.patches() {
		return f.changes(x) && (len(now) > 0 || x.pointer)
	}
	return len(now) > 0 || x.always || x.pointer && x.zero != "" && slices.ContainsFunc(f.posted[x.name], func(typed string) bool {
		return strings.TrimSpace(typed) != "" // the user has spelled out the value 0
	})
}

// danger explains what the change would take away, and requires that the user types a word to confirm.
func (f *Form) danger(word, explanation string) {
	f.Confirm, f.About = word, append(f.About, explanation)
}

var placeholder = regexp.MustCompile(`\{\.?[a-z_.]+\}`)

// expand replaces the placeholders of a row's text.
func (f *Form) expand(text string) string { return placeholder.ReplaceAllStringFunc(text, f.lookup) }

// address is like expand for the path of a page.
func (f *Form) address(path string) string {
	return placeholder.ReplaceAllStringFunc(path, func(name string) string { return url.QueryEscape(f.lookup(name)) })
}

func (f *Form) lookup(placeholder string) string {
	name, property := strings.CutPrefix(strings.Trim(placeholder, "{}"), ".")
	if !property {
		entries, known := f.values[name]
		switch {
		case name == "fate":
			return f.fate()
		case !known && f.rows != nil:
			return f.Subject()
		}
		return phrase.And(entries)
	}
	if list, ok := f.object.at(name).([]any); ok {
		texts := make([]string, len(list))
		for i, entry := range list {
			texts[i] = fmt.Sprint(entry)
		}
		return phrase.And(texts)
	}
	value := fmt.Sprint(cmp.Or(f.object.at(name), ""))
	if bytes, err := strconv.ParseUint(value, 10, 64); err == nil && name == "size" {
		return phrase.Size(bytes)
	}
	if t, err := time.Parse(time.RFC3339, value); err == nil && name != "name" {
		return t.Local().Format(time.DateTime)
	}
	return value
}

// fate describes what happens to the data that a deletion, a rollback or a shrink discards.
func (f *Form) fate() string {
	answer, err := f.fetch("/v1/space")
	f.note(err)
	space, _ := answer.(map[string]any)
	if keep := (field{kind: duration}).format(tree(space).at("trash.keep_seconds")); keep != nil {
		return "kept in the trash for " + keep[0] + ", and keeps its space meanwhile"
	}
	return "permanently lost"
}

// Button returns the label of the button that submits the form. It is empty if there is nothing to submit, because
// the command must run on a node's machine.
func (f *Form) Button() string {
	switch {
	case f.Choosing:
		return "Continue"
	case f.Task.route == "":
		return ""
	}
	return cmp.Or(f.Task.button, f.Task.label)
}

// Back returns the path of the page that shows the form's subject, or "" for the overview.
func (f *Form) Back() string {
	for _, x := range slices.Concat(f.Task.subjects, f.Task.inputs) {
		if page := nouns[x.pick].page; page != "" && len(f.values[x.name]) == 1 && (x.subject || x.pick == "disk") {
			return f.address(strings.ReplaceAll(page, "{"+x.pick+"}", "{"+x.name+"}"))
		}
	}
	for _, s := range f.Task.subjects {
		if page := nouns[s.pick].page; strings.Contains(page, "{") {
			return s.pick + "s"
		} else if page != "" {
			return page
		}
	}
	if f.Task.route == "" {
		return f.Task.next
	}
	return ""
}

func invalid(message, advice string) error {
	return &api.Error{Kind: api.Invalid, Message: message, Advice: advice}
}
