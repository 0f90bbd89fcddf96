package form

import (
	"cmp"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/cluster/phrase"
)

// row is what the table says about a form. In its texts, {name} stands for the value of a subject or a field, and
// {.name} for a property of the object that the form is about.
type row struct {
	name   string // the last element of the form's URL
	route  string // method and path; empty for work that must be done on a node's machine
	label  string // of the buttons that lead to the form
	title  string // default: label
	button string // of the button that submits it; default: label
	about  string // what will happen; newlines separate paragraphs
	// command is the equivalent command line. Fields that it does not mention become flags. A word in brackets is
	// shown, but Match does not require it.
	command string
	fields  []field           // in the order in which they are shown
	fixed   map[string]string // values that the form always sends, by key; an empty value omits the field
	confirm string            // what the user must type to confirm a destructive change
	done    string            // the message after a success
	next    string            // the page that follows, relative to the dashboard's root; default: the subject's page
	then    []Link            // suggestions for the next step

	primary bool // the subject's page shows it as a button, and not only in the menu
	// when names a property that the subject must have, or lack if the name begins with "!", for its page to offer
	// the form. The value never keeps the form off that page.
	when string
	// identity names the fields that select an existing object, for a route that creates or changes one of a list.
	identity []string
	adopts   bool // it shows the fields that no row of its route mentions; default: the route's first row does

	current func(*Form) any           // returns the present values, if they are not those of the subject or the route
	explain func(*Form)               // adds what depends on the state of the cluster
	guard   func(*Form)               // calls Form.danger if the values would take something away from hosts
	prepare func(*Form) error         // adjusts the values as the command does, just before they are sent
	report  func(*Form, any, *Result) // describes the answer
}

const never = "-"

// reporting adapts a function that describes an answer of type T to row.report.
func reporting[T any](describe func(*Form, T, *Result)) func(*Form, any, *Result) {
	return func(f *Form, answer any, r *Result) { describe(f, *answer.(*T), r) }
}

// section is a group of rows in the list of all forms.
type section struct {
	heading string
	rows    []row
}

func table() []section {
	return []section{{"Disks", diskRows}, {"Snapshots and locks", snapshotRows}, {"Trash", trashRows}, {"Hosts", hostRows}, {"Targets", targetRows},
		{"Policies", policyRows}, {"Replication", replicationRows}, {"Backups", slices.Concat(backupRows, restoreRows)},
		{"Nodes and drives", nodeRows}, {"Cluster", clusterRows}, {"Access", accessRows}, {"Users and notifications", peopleRows}}
}

// Task is a kind of form: a row of the table, combined with its operation.
type Task struct {
	Name, Label, Section string
	Role                 api.Role

	row
	catalog  *Catalog
	op       server.Operation
	subjects []field
	inputs   []field
	hidden   []field // have fixed values
}

// Title returns a title that does not depend on the subjects.
func (t *Task) Title() string { return t.titleFor(nil) }

// titleFor returns the title for the subjects that have the given names.
func (t *Task) titleFor(subjects map[string][]string) string {
	return placeholder.ReplaceAllStringFunc(cmp.Or(t.title, t.label), func(noun string) string {
		noun = strings.Trim(noun, "{}")
		switch names := subjects[noun]; len(names) {
		case 0:
			return cmp.Or(nouns[noun].some, "a "+wordFor(noun))
		case 1:
			return nouns[noun].before + names[0]
		default:
			return phrase.Count(len(names), wordFor(noun))
		}
	})
}

// Destructive reports whether the form always asks for a confirmation.
func (t *Task) Destructive() bool { return t.confirm != "" }

// Primary reports whether the form is among the most common ones for its subject.
func (t *Task) Primary() bool { return t.primary }

// creatorsSet reports whether the role creator may set a field.
func (t *Task) creatorsSet(f field) bool { return slices.Contains(t.op.CreatorFields, f.key) }

// suitsCreators reports whether the role creator can do anything with a form whose route it may use.
func (t *Task) suitsCreators() bool {
	barred := func(f field) bool { return (f.required || f.initial != "") && !t.creatorsSet(f) }
	return slices.ContainsFunc(t.inputs, t.creatorsSet) && !slices.ContainsFunc(slices.Concat(t.inputs, t.hidden), barred)
}

// As returns the task without the inputs that a role may not set.
func (t *Task) As(role api.Role) *Task {
	if role != api.Creator || t.Role != api.Creator {
		return t
	}
	own := *t
	own.inputs = slices.DeleteFunc(slices.Clone(t.inputs), func(f field) bool { return !t.creatorsSet(f) })
	for i, f := range own.inputs {
		if f.key == "host" && t.op.Path == "/v1/disks" { // the role has no other way to export a new disk
			own.inputs[i].none = "None: only with \"" + noExportField.label + "\""
		}
	}
	return &own
}

// Catalog holds the forms for the operations that a node offers. It is immutable.
type Catalog struct {
	Tasks      []*Task // in the order of the table
	operations map[string]server.Operation
}

// NewCatalog combines the table with the given operations. It leaves out the rows whose operations are missing, and
// panics if a row names a field that its operation does not have.
func NewCatalog(operations []server.Operation) *Catalog {
	c := &Catalog{operations: map[string]server.Operation{}}
	for _, op := range operations {
		c.operations[op.Method+" "+op.Path] = op
	}
	mentioned, adopter := map[string][]string{}, map[string]string{} // keys and the name of a row, by route
	for _, s := range table() {
		for _, r := range s.rows {
			if r.adopts || adopter[r.route] == "" {
				adopter[r.route] = r.name
			}
			for _, f := range r.fields {
				mentioned[r.route] = append(mentioned[r.route], f.key)
			}
			for key := range r.fixed {
				mentioned[r.route] = append(mentioned[r.route], key)
			}
		}
	}
	for _, s := range table() {
		for _, r := range s.rows {
			op, offered := c.operations[r.route]
			if r.route == "" {
				op = server.Operation{Role: api.Admin}
			} else if !offered {
				continue
			}
			t := &Task{Name: r.name, Label: r.label, Section: s.heading, Role: op.Role, row: r, catalog: c, op: op}
			t.derive(func(key string) bool { return adopter[r.route] == r.name && !slices.Contains(mentioned[r.route], key) })
			if t.Role == api.Creator && !t.suitsCreators() {
				t.Role = api.Operator
			}
			c.Tasks = append(c.Tasks, t)
		}
	}
	return c
}

// Task returns the form with the given name, or nil.
func (c *Catalog) Task(name string) *Task {
	if i := slices.IndexFunc(c.Tasks, func(t *Task) bool { return t.Name == name }); i >= 0 {
		return c.Tasks[i]
	}
	return nil
}

// For returns the forms that apply to one object of a noun, such as a disk. object is its description in the API, or
// nil if that is unknown.
func (c *Catalog) For(noun string, object any) (tasks []*Task) {
	properties := treeOf(object)
	for _, t := range c.Tasks {
		takes := func(f field) bool { return f.name == noun || f.name == noun+"s" && f.pick == noun }
		if len(t.subjects) > 1 || t.when == never || !slices.ContainsFunc(t.subjects, takes) &&
			(len(t.subjects) > 0 || !slices.ContainsFunc(t.inputs, func(f field) bool { return takes(f) && !f.rare })) {
			continue
		}
		if key, lacks := strings.CutPrefix(t.when, "!"); key == "" || object == nil || isZero(properties.at(key)) == lacks {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// derive sorts the fields of the operation into subjects, inputs and fixed values. adopts reports whether the task
// shows a field that its row does not mention.
func (t *Task) derive(adopts func(key string) bool) {
	all := t.requestFields()
	for _, f := range all {
		_, mentioned := findField(t.fields, f.key)
		value, fixed := t.fixed[f.key]
		switch {
		case mentioned:
		case fixed:
			f.initial = value
			t.hidden = append(t.hidden, f)
		case f.subject:
			t.subjects = append(t.subjects, f)
		}
	}
	for _, own := range t.fields {
		f, found := findField(all, own.key)
		if !found && t.route != "" && own.place != nowhere {
			panic(fmt.Sprintf("form %s: %s has no field %s", t.Name, t.route, own.key))
		}
		if f = own.over(f); f.subject {
			t.subjects = append(t.subjects, f)
		} else {
			t.inputs = append(t.inputs, f)
		}
	}
	for _, f := range all {
		if !f.subject && adopts(f.key) {
			f.rare = !f.required && len(t.fields) > 0
			t.inputs = append(t.inputs, f)
		}
	}
}

// requestFields describes all values of the operation's request.
func (t *Task) requestFields() (all []field) {
	if t.op.Input == nil {
		return nil
	}
	for _, sf := range reflect.VisibleFields(t.op.Input) {
		switch path, query := sf.Tag.Get("path"), sf.Tag.Get("query"); {
		case path != "":
			f := describe(sf, path, inPath)
			if path == "name" {
				f.key, f.name = t.noun(), t.noun()
			}
			f.label, f.pick, f.subject, f.required = labelOf(wordFor(f.name)), f.name, true, true
			all = append(all, f)
		case query != "":
			all = append(all, describe(sf, query, inQuery))
		case sf.Name == "Body":
			all = append(all, bodyFields(sf.Type, "")...)
		}
	}
	if len(all) > 1 && all[0].subject && slices.ContainsFunc(all[1:], func(f field) bool { return f.key == all[0].key }) {
		all[0].key = "{name}" // the body has a field that is named after the subject's noun
	}
	// A disk and one of its snapshots are one subject, written DISK@NAME.
	if i := slices.IndexFunc(all, func(f field) bool { return f.key == "snapshot" }); i > 0 && all[0].key == "disk" {
		all[i].subject, all[i].pick, all[i].withDisk = true, "snapshot", true
		all = all[1:]
	}
	return all
}

// collection returns the part of the operation's path that precedes its first parameter.
func (t *Task) collection() string {
	path, _, _ := strings.Cut(t.op.Path, "/{")
	return path
}

// noun returns what the parameter {name} of the operation's path stands for.
func (t *Task) noun() string {
	last := t.collection()[strings.LastIndex(t.collection(), "/")+1:]
	return cmp.Or(irregularNouns[last], strings.TrimSuffix(last, "s"))
}

// patches reports whether the form sends only the fields that the user has changed.
func (t *Task) patches() bool { return t.op.Method == http.MethodPatch }

func findField(fields []field, key string) (field, bool) {
	if i := slices.IndexFunc(fields, func(f field) bool { return f.key == key }); i >= 0 {
		return fields[i], true
	}
	return field{}, false
}
