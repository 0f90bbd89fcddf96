package form

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/cluster/phrase"
)

// Result is the outcome of a form for one object.
type Result struct {
	Subject  string
	Err      error // if it is not nil, only Subject and Warnings are set
	Done     string
	Warnings []string
	Next     string // the path of the page to show next; "" is the overview
	Then     []Link

	// The remaining members need a page of their own.
	Facts    []Fact
	Findings []api.Condition
	Follow   string // the path of a page that shows the progress
}

// Fact is a part of an answer.
type Fact struct {
	Label, Text string
	Copy        bool // the text is meant to be copied, and may be a secret
}

// Submit sends one request for each object that the form applies to. If it returns an error, it has sent none.
func (f *Form) Submit() (results []Result, err error) {
	if f.Choosing || f.Task.route == "" {
		return nil, invalid("Nothing was changed: this form is incomplete, or only shows a command.", "")
	}
	if _, _, err := f.request(); err != nil {
		return nil, err
	}
	if f.Confirm != "" && strings.TrimSpace(f.posted.Get("confirm")) != f.Confirm {
		return nil, invalid("Nothing was changed: this needs a confirmation, and the name that you typed is not "+f.Confirm+".",
			"To continue, type it exactly.")
	}
	for one, err := range f.each {
		r := Result{Subject: one.Subject()}
		if err == nil {
			err = one.send(&r)
		}
		r.Err = f.inFormWords(err)
		results = append(results, r)
	}
	return results, nil
}

func (f *Form) send(r *Result) error {
	if f.Task.prepare != nil {
		if err := f.Task.prepare(f); err != nil {
			return err
		}
	}
	path, body, err := f.request()
	if err != nil {
		return err
	}
	t := f.Task
	var answer any
	if t.op.Answer != nil {
		answer = reflect.New(t.op.Answer).Interface()
	}
	done := f.expand(cmp.Or(t.done, "Done.")) // before the change, which may alter what the text refers to
	f.client.OnWarning = func(text string) { r.Warnings = append(r.Warnings, text) }
	if err := api.Call(f.condition(), f.client, t.op.Method, path, body, answer); err != nil {
		return err
	}
	if f.kept != nil {
		r.Warnings = append(r.Warnings, "kept the present settings of "+phrase.And(f.kept)+", which you have not changed in the form")
	}
	r.Done, r.Next = done, cmp.Or(f.address(t.next), f.Back())
	for _, l := range t.then {
		r.Then = append(r.Then, Link{l.Label, f.address(l.Path)})
	}
	if t.report != nil {
		t.report(f, answer, r)
		return nil
	}
	for key, value := range treeOf(answer) { // a new secret cannot be read again
		if text, _ := value.(string); text != "" && server.IsSecret(key) {
			r.Facts = append(r.Facts, Fact{Label: labelOf(key), Text: text, Copy: true})
		}
	}
	return nil
}

// request returns the path with the query, and the body in the type that the operation declares.
func (f *Form) request() (path string, body any, err error) {
	t := f.Task
	b := requestBuilder{path: t.op.Path, query: url.Values{}, body: tree{}}
	changes := len(t.inputs) == 0
	for _, x := range slices.Concat(t.subjects, t.inputs, t.hidden) {
		entries := f.values[x.name]
		switch _, fixed := t.fixed[x.key]; {
		case fixed && x.initial == "", x.subject && entries == nil:
			continue
		case fixed:
			entries = []string{x.initial}
		case x.required && len(entries) == 0:
			return "", nil, invalid(x.label+": a value is required.", "")
		case x.subject:
		case t.patches() && !x.pointer && len(entries) == 0 && len(f.was[x.name]) > 0: // the API would take it as "unchanged"
			return "", nil, invalid(x.label+": the value can be replaced, but not removed.", "Enter a value, or cancel the form.")
		case !f.sends(x):
			continue
		default:
			changes = true
		}
		value, err := x.parse(entries)
		if err != nil {
			return "", nil, invalid(x.label+": "+err.Error()+".", "")
		}
		if x.blocks {
			value = f.wholeBlocks(value.(uint64))
		}
		b.add(x, value)
	}
	if t.patches() && !changes {
		return "", nil, invalid("Nothing was changed: all values are as they were.", "")
	}
	if declared, ok := t.op.Input.FieldByName("Body"); ok {
		body = reflect.New(declared.Type).Interface()
		text, _ := json.Marshal(b.body)
		if err := json.Unmarshal(text, body); err != nil {
			return "", nil, invalid("A value has the wrong type: "+err.Error(), "")
		}
	}
	return strings.TrimSuffix(b.path+"?"+b.query.Encode(), "?"), body, nil
}

type requestBuilder struct {
	path  string
	query url.Values
	body  tree
}

func (b *requestBuilder) add(x field, value any) {
	if x.withDisk {
		disk, name, _ := strings.Cut(value.(string), "@")
		b.add(field{place: inPath}, disk)
		value = name
	}
	switch x.place {
	case inBody:
		b.body.set(x.key, value)
	case inQuery:
		b.query.Set(x.key, fmt.Sprint(value))
	case inPath:
		parameter := "{" + x.key + "}"
		if !strings.Contains(b.path, parameter) {
			parameter = "{name}"
		}
		// The router would resolve the names . and .. to the path of another operation.
		b.path = strings.Replace(b.path, parameter, strings.ReplaceAll(url.PathEscape(fmt.Sprint(value)), ".", "%2E"), 1)
	}
}

// wholeBlocks rounds the size of a disk up to a multiple of its block size.
func (f *Form) wholeBlocks(bytes uint64) uint64 {
	block, _ := strconv.ParseUint(cmp.Or(f.value("block_size"), f.lookup("{.block_size}")), 10, 16)
	if block = max(block, 512); bytes%block != 0 && bytes < math.MaxUint64-block {
		bytes += block - bytes%block
	}
	return bytes
}

var codeOrFlag = regexp.MustCompile("`[^`]*`|--[a-z-]+")

// inFormWords replaces the flags that an error mentions with the labels of their fields.
func (f *Form) inFormWords(err error) error {
	e, ok := errors.AsType[*api.Error](err)
	if !ok {
		return err
	}
	return &api.Error{Kind: e.Kind, Code: e.Code, Message: e.Message, Advice: codeOrFlag.ReplaceAllStringFunc(e.Advice, func(word string) string {
		if i := slices.IndexFunc(f.Task.inputs, func(x field) bool { return "--"+x.flag == word }); i >= 0 {
			return `"` + f.Task.inputs[i].label + `"`
		}
		return word
	})}
}
