package web

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"strings"

	"petal/appliance/api"
	"petal/appliance/config"
)

// action builds a form that changes something in the cluster. The form reflects the cluster's current state.
// The URL names the object to change, and is the same for showing and submitting the form.
type action func(v *view) (form, error)

// form is a page that collects input and confirmation for a change.
type form struct {
	title  string
	role   api.Role // used only for display; the API enforces roles
	About  []string // what will happen
	Fields []field
	// Confirm, if not empty, is the name that the user must type to confirm a destructive change.
	Confirm string
	Button  string
	Back    string // the page that Cancel returns to
	Refusal *api.Error
	// do calls the API. It returns a message about the result, and the page to show next.
	do func(ctx context.Context, c *api.Client, in entries) (done, next string, err error)
}

// field is a text input, a selection (with Options) or a checkbox (with Check).
type field struct {
	Name, Label, Help string
	Value             string
	Options           []string // an empty one stands for the default
	Check, Required   bool
}

// inPageWords rewrites advice about command-line flags to refer to form fields.
var inPageWords = strings.NewReplacer("use --force", `tick "`+forceField.Label+`"`, "leave --lun out", "leave the LUN empty")

// outcome is the result of a form, which the next page shows.
type outcome struct {
	Done     string
	Warnings []string
}

func (a action) show(v *view) { v.showForm(a.form(v)) }

func (a action) form(v *view) (form, error) {
	f, err := a(v)
	if err == nil && !v.who.Role.May(f.role) {
		err = &api.Error{Kind: api.Forbidden, Message: fmt.Sprintf("This action needs the role %s, but %s has the role %s.", f.role, v.who.Name, v.who.Role),
			Advice: "`petal access create NAME --role " + string(f.role) + "` creates a token with that role."}
	}
	return f, err
}

func (v *view) showForm(f form, err error) {
	p := page{Title: f.title, template: "form", Data: f}
	switch {
	case err != nil:
		p = refused("Not possible", err)
	case f.Refusal != nil:
		p.status = f.Refusal.GetStatus()
	}
	p.static = true
	v.show(p)
}

// submit carries out a form. If the change is rejected, it shows the form again with the user's input.
func (a action) submit(v *view) {
	f, err := a.form(v)
	if err == nil && v.r.ParseForm() != nil {
		err = &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("The form is damaged, or longer than %s.", size(maxForm)), Advice: "Nothing was changed."}
	}
	if err != nil {
		v.auditRefusal(err)
		v.showForm(f, err)
		return
	}
	in, result, next := entries(v.r.PostForm), &outcome{}, ""
	reached := false // a change has reached the API, which writes the audit record itself
	if err = in.confirm(f.Confirm); err == nil {
		audited := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			reached = reached || r.Method != http.MethodGet
			v.d.API.ServeHTTP(w, r)
		})
		c := api.NewHandlerClient(audited, v.login.token, v.r.RemoteAddr)
		c.OnWarning = func(text string) { result.Warnings = append(result.Warnings, text) }
		result.Done, next, err = f.do(v.r.Context(), c, in)
		v.d.lists.changed()
	}
	if err != nil {
		if !reached {
			v.auditRefusal(err)
		}
		f.Refusal = asError(err)
		f.Refusal.Advice = inPageWords.Replace(f.Refusal.Advice)
		for i := range f.Fields {
			f.Fields[i].Value = api.Excerpt(in.text(f.Fields[i].Name), maxEcho)
		}
		v.showForm(f, nil)
		return
	}
	v.d.logins.swapOutcome(v.login, result)
	http.Redirect(v.w, v.r, next, http.StatusSeeOther)
}

// entries are the submitted values of a form.
type entries url.Values

func (e entries) text(name string) string { return strings.TrimSpace(url.Values(e).Get(name)) }

func (e entries) ticked(name string) bool { return e.text(name) != "" }

func (e entries) words(name string) []string { return config.Words(e.text(name)) }

// size returns a size in bytes, rounded up to whole blocks.
func (e entries) size(name string, block int) (uint64, error) {
	bytes, err := config.ParseSize(strings.ReplaceAll(e.text(name), "\u00a0", " ")) // sizes copied from a page have a non-breaking space
	if err != nil {
		return 0, &api.Error{Kind: api.Invalid, Message: "Size: " + err.Error(), Advice: "Write a size such as 100 GiB or 1.5 TB."}
	}
	// A number without a unit is surely a mistake, and shrinking a disk to that many bytes would destroy it.
	if strings.Trim(e.text(name), "0123456789.") == "" {
		return 0, &api.Error{Kind: api.Invalid, Message: "Size: " + e.text(name) + " has no unit.", Advice: "Write a size such as 100 GiB or 1.5 TB."}
	}
	if b := uint64(block); bytes%b != 0 && bytes < math.MaxUint64-b {
		bytes += b - bytes%b
	}
	return bytes, nil
}

// confirm returns an error unless the user has typed the given name into the confirmation field. If the name is
// empty, no confirmation is needed.
func (e entries) confirm(name string) error {
	if name == "" || e.text("confirm") == name {
		return nil
	}
	return &api.Error{Kind: api.Invalid, Message: "Nothing was changed: the name that you typed is not " + name + ".",
		Advice: "To continue, type the name exactly."}
}
