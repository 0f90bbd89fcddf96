package web

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"petal/appliance/admin"
	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/health"
	"petal/appliance/web/form"
	"petal/cluster/phrase"
)

// forms returns all forms. The empty service only tells which operations exist; forms reach the real one through the API.
var forms = sync.OnceValue(func() *form.Catalog { return form.NewCatalog(server.Operations(new(admin.Service))) })

// formLink returns the URL of a form. The pairs are its parameters, as for link.
func formLink(name string, pairs ...any) string { return link("do/"+name, pairs...) }

// mayUse reports whether a role may use a form. The result is for display only, because the API enforces roles.
func mayUse(role api.Role, name string) bool {
	t := forms().Task(name)
	return t != nil && role.May(t.Role)
}

// outcome is the result of a form, which the next page shows.
type outcome struct {
	Done     string
	Warnings []string
	Then     []button // suggestions for the next step
}

// formView is the data of the template "form".
type formView struct {
	*form.Form
	Common, Rare []form.Input
	Refusal      *api.Error
	Kept         url.Values // while a subject is being chosen: the parameters that the URL already has
	Cancel       string
	Preview      string // the URL that returns the commands for the present values
	Links        []button
	// Risky means that the form needs a confirmation only if a certain checkbox is ticked.
	Risky bool
}

// resultView is the data of the template "result".
type resultView struct {
	Results []form.Result
	Links   []button
	Next    string
}

// openForm returns the form that the URL names. For a POST request, it has the submitted values.
func (v *view) openForm() (*form.Form, error) {
	t := forms().Task(v.r.PathValue("form"))
	if t == nil {
		return nil, &api.Error{Kind: api.NotFound, Message: "There is no page " + v.r.URL.Path + "."}
	}
	if !v.who.Role.May(t.Role) {
		return nil, &api.Error{Kind: api.Forbidden, Advice: "Ask an admin for that role.",
			Message: fmt.Sprintf("This action needs the role %s, but %s has the role %s.", t.Role, v.who.Name, v.who.Role)}
	}
	if v.r.Method == http.MethodPost && v.r.ParseForm() != nil {
		return nil, &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("The form is damaged, or longer than %s.", size(maxForm)),
			Advice: "Nothing was changed."}
	}
	return t.As(v.who.Role).Open(v.r.Context(), v.client(), v.r.URL.Query(), v.r.PostForm)
}

// pageAfter returns the URL of the page that follows a form. The parameter back overrides the given path.
func (v *view) pageAfter(path string) string {
	if back := v.param("back"); ownPage.MatchString(back) {
		return back
	}
	return root + path
}

func showForm(v *view) {
	f, err := v.openForm()
	v.showForm(f, err)
}

// showForm shows a form, with the reason why it was refused if err is not nil. If f is nil, it shows only the reason.
func (v *view) showForm(f *form.Form, err error) {
	if f == nil {
		p := refused("Not possible", err)
		p.static = true
		v.show(p)
		return
	}
	data := formView{Form: f, Cancel: v.pageAfter(f.Back()), Preview: root + "command/" + f.Task.Name + "?" + v.r.URL.RawQuery, Links: v.buttonsOf(f.Related)}
	for _, in := range f.Inputs() {
		if in.Confirms && f.Confirm == "" {
			data.Risky = true
		}
		if in.Rare {
			data.Rare = append(data.Rare, in)
		} else {
			data.Common = append(data.Common, in)
		}
	}
	if f.Choosing {
		data.Kept = v.queryWith(data.Common[0].Name, "")
	}
	for _, problem := range f.Problems {
		v.note(problem)
	}
	p := page{Title: f.Title, template: "form", static: true}
	if err != nil {
		data.Refusal = asError(err)
		p.status = data.Refusal.GetStatus()
		data.Links = append(data.Links, remedies(v.who.Role, health.FixOfHint(data.Refusal.Advice))...)
	}
	p.Data = data
	v.show(p)
}

// submitForm carries out a form. If the change is refused, it shows the form again with the user's input.
func submitForm(v *view) {
	f, err := v.openForm()
	var results []form.Result
	if err == nil {
		results, err = f.Submit()
	}
	if err != nil { // the API has not seen the request, and so has not recorded it
		v.auditRefusal(err)
		v.showForm(f, err)
		return
	}
	v.d.lists.changed()
	first := results[0]
	switch {
	case len(results) > 1:
		failed := len(slices.DeleteFunc(slices.Clone(results), func(r form.Result) bool { return r.Err == nil }))
		for i, r := range results {
			if r.Err != nil {
				results[i].Err = asError(r.Err)
			}
		}
		title := fmt.Sprintf("%s: %s done, %s refused", f.Title, phrase.Number(len(results)-failed), phrase.Number(failed))
		v.show(page{Title: title, template: "result", static: true, Data: resultView{Results: results, Next: v.pageAfter(f.Back())}})
	case first.Err != nil:
		v.showForm(f, first.Err)
	case first.Facts != nil || first.Findings != nil: // shown in this response, so that the node does not keep a secret
		v.show(page{Title: f.Title, template: "result", static: true, Data: resultView{results, v.buttonsOf(first.Then), v.pageAfter(first.Next)}})
	default:
		v.d.logins.swapOutcome(v.login, &outcome{first.Done, first.Warnings, v.buttonsOf(first.Then)})
		http.Redirect(v.w, v.r, v.pageAfter(first.Next), http.StatusSeeOther)
	}
}

// previewCommand answers a form's present values with the equivalent commands. It changes nothing.
func previewCommand(v *view) {
	f, err := v.openForm()
	if err != nil {
		e := asError(err)
		http.Error(v.w, e.Message, e.GetStatus())
		return
	}
	v.w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprint(v.w, strings.Join(f.Commands(), "\n"))
}

// buttonsOf returns the links that the login may follow.
func (v *view) buttonsOf(links []form.Link) (all []button) {
	for _, l := range links {
		b := button{Label: l.Label, URL: root + l.Path}
		if rest, isForm := strings.CutPrefix(l.Path, "do/"); isForm {
			b.form, _, _ = strings.Cut(rest, "?")
		}
		if !l.ShowsScript() || v.who.Role.May(api.Operator) {
			all = append(all, b)
		}
	}
	return offered(v.who.Role, all)
}

// taskGroup is a heading of the page Tasks with its forms.
type taskGroup struct {
	Heading string
	Entries []button
}

// tasksPage lists all forms that the login may use.
func tasksPage(v *view) page {
	var groups []taskGroup
	for _, t := range forms().Tasks {
		if !v.who.Role.May(t.Role) {
			continue
		}
		if len(groups) == 0 || groups[len(groups)-1].Heading != t.Section {
			groups = append(groups, taskGroup{Heading: t.Section})
		}
		last := &groups[len(groups)-1]
		last.Entries = append(last.Entries, formButton(t.Title(), t.Name))
	}
	return page{Title: "Tasks", template: "tasks", static: true, Data: groups}
}

// taskMenu is the data of the template "tasks".
type taskMenu struct{ Primary, More []button }

// Tasks returns the forms for one object of a noun, such as a disk. object is its description in the API, and decides
// which forms apply.
func (f frame) Tasks(noun, name string, object any) (menu taskMenu) {
	var destructive []button // these come last
	for _, t := range forms().For(noun, object) {
		switch b := formButton(t.Label, t.Name, noun, name); {
		case !f.role.May(t.Role):
		case t.Primary() && t.Destructive():
			destructive = append(destructive, b)
		case t.Primary():
			menu.Primary = append(menu.Primary, b)
		default:
			menu.More = append(menu.More, b)
		}
	}
	menu.Primary = append(menu.Primary, destructive...)
	return menu
}

// remedy is the data of the template "fix".
type remedy struct {
	api.Fix
	Buttons []button
}

// Fixes returns the fixes of a condition, with buttons for those that the login can carry out. The others keep their
// command, as text to copy.
func (f frame) Fixes(fixes []api.Fix) (all []remedy) {
	for _, fix := range fixes {
		r := remedy{fix, remedies(f.role, fix)}
		if r.Buttons != nil {
			r.Command, r.Description = "", strings.TrimSuffix(r.Description, health.OnNewMachine)
		}
		all = append(all, r)
	}
	return all
}

// FixesOf is like Fixes, for the different fixes of several conditions. Those that can lose data come last.
func (f frame) FixesOf(conditions []api.Condition) []remedy {
	var fixes []api.Fix
	for _, lossy := range []bool{false, true} {
		for _, c := range conditions {
			for _, fix := range c.Fixes {
				if fix.LosesData == lossy && !slices.Contains(fixes, fix) {
					fixes = append(fixes, fix)
				}
			}
		}
	}
	return f.Fixes(fixes)
}

// remedies returns the buttons that carry out a fix, in order. It returns nil unless the role may use them all.
func remedies(role api.Role, fix api.Fix) (all []button) {
	for _, s := range forms().Remedy(fix) {
		address := strings.TrimSuffix(formLink(s.Task.Name)+"?"+s.Query.Encode(), "?")
		if !role.May(s.Task.Role) || len(address) > maxAddress {
			return nil
		}
		all = append(all, button{Label: s.Title(), URL: address, form: s.Task.Name})
	}
	return all
}
