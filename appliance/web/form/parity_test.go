package form_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"maps"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/api/server"
	"petal/appliance/backup"
	"petal/appliance/cli"
	"petal/appliance/web/form"
	"petal/tools/testenv"
)

// withoutForm lists the changing operations, and the fields of others, that no form sends.
var withoutForm = map[string]string{
	"PATCH /v1/hosts/{name} require_chap": "only a restore that the command runs itself needs it",
	"POST /v1/disks/{name}/contents":      "it uploads a stream that `petal snapshot send` has written, which can be terabytes long",
	"POST /v1/saved-access":               "it is a step of `petal cluster restore`, which keeps the private key out of the cluster",
	"POST /v1/loss dry_run":               "the form sends it by itself, to show what would be lost",
	"PUT /v1/schedules last":              "ignored in requests",
	"PUT /v1/schedules error":             "ignored in requests",
	"PUT /v1/schedules pending":           "ignored in requests",

	"PATCH /v1/backup-stores/{name} held_keys": "the command derives them from a private key, which should not leave its machine",

	"DELETE /v1/disks/{name} permanently":        "on the admin socket only",
	"PATCH /v1/disks/{name} permanently":         "on the admin socket only",
	"POST /v1/disks/{name}/rollback permanently": "on the admin socket only",

	"PUT /v1/backup-plans delete_now": "on the admin socket only",
	"PUT /v1/policies delete_now":     "on the admin socket only",
	"PUT /v1/replications delete_now": "on the admin socket only",
	"PUT /v1/schedules delete_now":    "on the admin socket only",

	"POST /v1/restores until": "the dashboard lists the backups with their times", "POST /v1/restores before": "likewise",
	"POST /v1/restores id": "for programs that rebuild a disk as it was; people change a disk afterwards", "POST /v1/restores labels": "likewise",
	"POST /v1/restores limits.iops": "likewise", "POST /v1/restores limits.bandwidth": "likewise", "POST /v1/restores limits.burst": "likewise",
	"POST /v1/restores write_back": "likewise", "POST /v1/restores read_only": "likewise", "POST /v1/restores offload_by_map": "likewise",
}

// withoutEquivalent lists the forms whose command is not compared with their request.
var withoutEquivalent = map[string]string{
	"reload":        "systemd sends a signal instead",
	"replace-brick": "it has no command; `petal drive replace` also formats a drive and edits petal.toml",
}

// samples are values for the fields in which a word, a number, a size or a time makes no sense, by name or by form and name.
var samples = map[string]string{
	"secret": "KEY:a-secret-of-20-bytes", "mutual_secret": "another-long-secret", "token": "petal-access-secret", "labels": "a=it's $x\nb=2",
	"password": "a long password", "client_secret": "a-client-secret", "secret_url": "https://chat.example.com/hush",
	"secret_key": identity, "restore-backup name": "new",
	"labels.set": "a=1", "url": "/srv/backups", "add-backup-store endpoint": "https://s3.example.org", "name": "it's a $name", "size": "1.5 GB",
	"rate": "2 MiB/s", "time_scale": "2.5", "nodes": "n1", "to": "a:1, b:2", "initiators": "iqn.2026-11.example:b web", "ca": certificate(),
}

var identity, _, _ = backup.NewKey()

func certificate() string {
	public, private, _ := ed25519.GenerateKey(nil)
	der, _ := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

// companions are the values without which the command line refuses a field, by name or by form and name.
var companions = map[string]url.Values{
	"user":          {"secret": {samples["secret"]}},
	"mutual_user":   {"mutual_secret": {samples["mutual_secret"]}},
	"mutual_secret": {"mutual_user": {"target"}},
	"set-chap":      {"secret": {samples["secret"]}},
	"set-chap-user": {"user": {"u"}, "secret": {samples["secret"]}}, "set-discovery-chap": {"user": {"u"}, "secret": {samples["secret"]}},
	"add-backup-store": {"url": {"s3://bucket/path"}, "endpoint": {"https://s3.example.com"}, "secret": {samples["secret"]}},
	"resize-disk":      {"size": {"3G"}},
}

// trial is one way to fill in a form.
type trial struct {
	address string
	values  url.Values
	changed string // the input that differs from the form's first trial
}

// trials returns, for each form, one submission with only the required values, and one for each further value and for
// emptying each prefilled one. It finds the subjects and the values by itself, so that it covers new forms and fields.
func trials(t *testing.T, c *recorder) (all []trial) {
	for _, task := range catalog.Tasks {
		address := task.Name + "?"
		f := c.open(t, address, nil)
		for ; f.Choosing; f = c.open(t, address, nil) {
			in := f.Inputs()[0]
			if len(in.Options) < 2 {
				t.Fatalf("%s: there is no %s to choose; add one to newRecorder", address, in.Name)
			}
			address += url.Values{in.Name: {in.Options[1].Value}}.Encode() + "&"
		}
		if f.Button() == "" || task.Name == "diagnostics" { // it sends no change
			continue
		}
		base := untouched(f)
		for _, in := range f.Inputs() {
			if in.Required && base.Get(in.Name) == "" {
				base.Set(in.Name, sample(t, c, address, base, in))
			}
		}
		maps.Copy(base, companions[task.Name])
		all = append(all, trial{address, base, ""})
		for _, in := range f.Inputs() {
			other := maps.Clone(base)
			maps.Copy(other, companions[in.Name])
			if other.Set(in.Name, sample(t, c, address, base, in)); companions[task.Name][in.Name] == nil {
				all = append(all, trial{address, other, in.Name})
			}
			if !in.Required && base.Get(in.Name) != "" && (in.Control == form.Line || in.Control == form.Checklist) && companions[task.Name][in.Name] == nil {
				empty := maps.Clone(base)
				empty.Del(in.Name)
				if in.Name == "user" {
					empty.Del("secret")
				}
				all = append(all, trial{address, empty, "no " + in.Name})
			}
		}
	}
	return all
}

// sample returns a valid value for an input, which differs from the one in base if possible.
func sample(t *testing.T, c *recorder, address string, base url.Values, in form.Input) string {
	name, _, _ := strings.Cut(address, "?")
	for _, key := range []string{name + " " + in.Name, in.Name} {
		if value, ok := samples[key]; ok && (in.Open || in.Control != form.Select && in.Control != form.Checklist) {
			return value
		}
	}
	if in.Control == form.Checkbox {
		return "yes"
	}
	for _, o := range slices.Backward(in.Options) {
		if o.Value != "" && o.Value != base.Get(in.Name) {
			return o.Value
		}
	}
	if in.Options != nil {
		return base.Get(in.Name)
	}
	for _, value := range []string{"12", "2 GiB", "36 hours", "a=1", `[{}]`} {
		values := maps.Clone(base)
		for _, other := range c.open(t, address, nil).Inputs() { // the first complaint must be about this input
			if other.Name != in.Name && values.Get(other.Name) == "" && other.Required {
				values.Set(other.Name, "1")
			}
		}
		values.Set(in.Name, value)
		if _, err := c.open(t, address, values).Submit(); err == nil || !strings.HasPrefix(err.Error(), in.Label+":") {
			return value
		}
	}
	t.Fatalf("%s: no value suits %s; add one to samples", address, in.Name)
	return ""
}

// run submits a trial, and returns the form and its request. The result is false if there is nothing to change.
func (x trial) run(t *testing.T, c *recorder) (*form.Form, request, bool) {
	c.changes = nil
	values := maps.Clone(x.values)
	values.Set("confirm", c.open(t, x.address, values).Confirm)
	f := c.open(t, x.address, values)
	_, err := f.Submit()
	if err != nil && x.changed == "" && strings.Contains(err.Error(), "as they were") {
		return nil, request{}, false
	}
	if err != nil || len(c.changes) != 1 {
		t.Errorf("%s with %v: %d requests, %v", x.address, x.values, len(c.changes), err)
		return nil, request{}, false
	}
	return f, c.changes[0], true
}

// TestCommandsDoWhatFormsDo passes each command that a form shows through a real shell to the real command line, and
// compares the two requests.
func TestCommandsDoWhatFormsDo(t *testing.T) {
	testenv.CI(t)
	t.Chdir(t.TempDir())
	files := map[string]string{"secret.txt": "secret", "key.txt": "secret", "mutual-secret.txt": "mutual_secret", "remote-token.txt": "token", "ca.txt": "ca",
		"password.txt": "password", "client-secret.txt": "client_secret", "url.txt": "secret_url", "identity.txt": "secret_key"}
	for file, name := range files {
		if err := os.WriteFile(file, []byte(samples[name]), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c, compared := newRecorder(), 0
	c.objects["/v1/backup-stores"].([]api.BackupStore)[0].LendKey = true // otherwise the command keeps the key
	for _, x := range trials(t, c) {
		f, want, ok := x.run(t, c)
		if !ok || withoutEquivalent[f.Task.Name] != "" {
			continue
		}
		line := strings.Join(f.Commands(), "\n")
		for _, in := range f.Inputs() {
			if secret := x.values.Get(in.Name); server.IsSecret(in.Name) && in.Control != form.Checkbox && secret != "" &&
				(in.Control != form.Password || in.Value != "" || strings.Contains(line, secret)) {
				t.Errorf("%s shows the secret %s: %+v, %s", x.address, in.Name, in, line)
			}
		}
		words, err := exec.Command("sh", "-c", `petal() { printf '%s\0' petal "$@"; }; `+line).Output()
		if err != nil || len(words) == 0 {
			t.Fatalf("%s: %q: %v", x.address, line, err)
		}
		c.changes = nil
		var said bytes.Buffer
		cli.RunAt(c.client(), strings.Split(string(words[:len(words)-1]), "\x00"), strings.NewReader(""), &said, &said)
		if compared++; len(c.changes) != 1 || !reflect.DeepEqual(c.changes[0], want) {
			t.Errorf("%s (%s) sends\n\t%v\nbut `%s` sends\n\t%v\n%s", x.address, x.changed, want, line, c.changes, &said)
		}
	}
	t.Logf("compared %d commands of %d forms", compared, len(catalog.Tasks))
}

// TestFormsCoverTheAPI checks that some form sends each changing operation, and a value for each of its fields.
func TestFormsCoverTheAPI(t *testing.T) {
	c, sent := newRecorder(), []request(nil)
	for _, x := range trials(t, c) {
		if _, r, ok := x.run(t, c); ok {
			sent = append(sent, r)
		}
	}
	excused := maps.Clone(withoutForm)
	for _, op := range operations {
		route := op.Method + " " + op.Path
		path := regexp.MustCompile("^" + regexp.MustCompile(`\{\w+\}`).ReplaceAllString(op.Path, "[^/]+") + "$")
		own := slices.DeleteFunc(slices.Clone(sent), func(r request) bool { return r.Method != op.Method || !path.MatchString(r.Path) })
		var missing []string
		if op.Method != http.MethodGet && len(own) == 0 {
			missing = []string{route}
		} else if op.Method != http.MethodGet {
			for _, key := range keysOf(op.Input, "") {
				if !slices.ContainsFunc(own, func(r request) bool { return r.Query.Has(key) || has(r.Body, key) }) {
					missing = append(missing, route+" "+key)
				}
			}
		}
		for _, what := range missing {
			if delete(excused, what); withoutForm[what] == "" {
				t.Errorf("no form sends %s; add a row to the table", what)
			}
		}
	}
	for what := range excused {
		t.Errorf("the exception for %s is not needed", what)
	}
}

// keysOf lists the query parameters and the JSON fields of a request's type.
func keysOf(t reflect.Type, prefix string) (keys []string) {
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json")+f.Tag.Get("query"), ",")
		inner := f.Type
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		switch {
		case f.Name == "Body" || f.Anonymous:
			keys = append(keys, keysOf(inner, prefix)...)
		case name == "":
		case inner.Kind() == reflect.Struct && inner.PkgPath() != "time" && !strings.Contains(f.Tag.Get("doc"), "ignored"):
			keys = append(keys, keysOf(inner, prefix+name+".")...)
		default:
			keys = append(keys, prefix+name)
		}
	}
	return keys
}

// has reports whether a body has a value other than zero for a key whose parts are joined by dots.
func has(body map[string]any, key string) bool {
	first, rest, nested := strings.Cut(key, ".")
	if inner, _ := body[first].(map[string]any); nested {
		return has(inner, rest)
	}
	list, isList := body[key].([]any)
	return body[key] != nil && !reflect.ValueOf(body[key]).IsZero() && (!isList || len(list) > 0)
}
