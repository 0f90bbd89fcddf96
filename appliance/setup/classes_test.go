package setup

import (
	"strings"
	"testing"
)

func TestProposeClass(t *testing.T) {
	for _, c := range []struct{ kind, used, want string }{
		{"", "", "default"}, {"ssd", "", "ssd"}, {"hdd", "", "hdd"},
		{"ssd", "default", "default"}, {"hdd", "default", "default"}, {"hdd", "default hdd", "hdd"}, {"ssd", "default hdd", "default"},
		{"hdd", "ssd", "hdd"}, {"ssd", "hdd", "ssd"}, {"ssd", "nvme hdd", "nvme"}, {"", "ssd hdd", "ssd"},
	} {
		if got := proposeClass(c.kind, strings.Fields(c.used)); got != c.want {
			t.Errorf("a drive of the kind %q beside the classes %q gets the class %s, want %s", c.kind, c.used, got, c.want)
		}
	}
}
