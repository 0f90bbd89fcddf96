package offline

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/config"
)

// TestCheckMachine checks that a brick which the node's user cannot create is reported with its line: as an
// error, or as a warning if root runs the check.
func TestCheckMachine(t *testing.T) {
	dir := t.TempDir()
	node, brick := filepath.Join(dir, "node"), filepath.Join(dir, "brick")
	conf, err := config.Parse("petal.toml", "[node]\ndir = \""+node+"\"\n[[brick]]\npath = \""+brick+"/b\"\njournal = \"256MiB\"\n")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Mkdir(node, 0o700), os.Mkdir(brick, 0o700)); err != nil {
		t.Fatal(err)
	}
	if warnings, err := CheckMachine(conf); err != nil || len(warnings) > 0 {
		t.Fatalf("with correct permissions: %v, %v", err, warnings)
	}
	root := os.Geteuid() == 0
	if root {
		err = errors.Join(os.Chown(node, 65534, 65534), os.Chmod(filepath.Dir(dir), 0o755)) // lets that user enter
	} else {
		err = os.Chmod(brick, 0o500)
	}
	if err != nil {
		t.Fatal(err)
	}
	warnings, err := CheckMachine(conf)
	reported := warnings
	if !root && !errors.As(err, &reported) || root && err != nil || len(reported) != 1 {
		t.Fatalf("error %v, warnings %v", err, warnings)
	}
	if e := reported[0]; e.Line != 4 || e.Key != "brick[0].path" || !strings.Contains(e.Problem, "cannot create it in "+brick) {
		t.Errorf("%+v", e)
	}
}

func TestMailPasswordIsChecked(t *testing.T) {
	file := filepath.Join(t.TempDir(), "password")
	conf := &config.Config{Notify: config.Notify{MailPasswordFile: file}}
	if _, errs := checkFiles(conf); len(errs) != 1 || errs[0].Key != "notify.mail_password_file" {
		t.Errorf("without the file: %v", errs)
	}
	if err := os.WriteFile(file, []byte("\xff\xfeh\x00u\x00s\x00h\x00\r\x00\n\x00"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, errs := checkFiles(conf); len(errs) > 0 {
		t.Error(errs)
	}
}

func TestCertificateIsChecked(t *testing.T) {
	conf := config.Default(t.TempDir())
	conf.Admin.Certificate = filepath.Join(conf.Node.Dir, "missing.pem")
	_, err := CheckMachine(conf)
	if errs, _ := errors.AsType[config.Errors](err); len(errs) != 1 || errs[0].Key != "admin.certificate" || errs[0].Advice == "" {
		t.Errorf("a missing certificate: %v", err)
	}
}
