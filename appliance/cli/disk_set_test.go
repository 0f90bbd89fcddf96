package cli

import (
	"bytes"
	"encoding/json"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/api"
)

// TestClassRenamedDuringChange checks that `petal disk set --class` tells a completed copy from a cancelled one, although
// the new class is renamed meanwhile.
func TestClassRenamedDuringChange(t *testing.T) {
	for final, cancelled := range map[string]bool{"nvme": false, "hdd": true} {
		socket := filepath.Join(t.TempDir(), "s")
		l, err := net.Listen("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		classes := make(chan string, 2)
		classes <- "ssd"
		classes <- "nvme"
		close(classes)
		go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var answer any = api.Disk{Name: "d", Class: final}
			switch {
			case r.Method != http.MethodGet:
				answer = api.Disk{Name: "d", Class: "hdd", CopiedTo: "d.copy"}
			case r.URL.Path == "/v1/space":
				answer = api.Space{Classes: []api.ClassSpace{{Class: "ssd"}}}
			case r.URL.Path == "/v1/events":
				answer = []api.Event{}
			case r.URL.Path == "/v1/disks/d.copy":
				class, exists := <-classes
				if answer = (api.Disk{Name: "d.copy", ID: "1", Class: class, Copy: &api.Copy{Of: "d", Replaces: true}}); !exists {
					w.WriteHeader(http.StatusNotFound)
					answer = api.Error{Kind: api.NotFound, Message: "no such disk"}
				}
			}
			json.NewEncoder(w).Encode(answer)
		}))
		var out, stderr bytes.Buffer
		status := Run([]string{"petal", "--admin", socket, "disk", "set", "d", "--class", "ssd"}, strings.NewReader(""), &out, &stderr)
		if (status != 0) != cancelled || strings.Contains(stderr.String(), "cancelled") != cancelled {
			t.Errorf("the disk ends in class %s: exit status %d\n%s%s", final, status, &out, &stderr)
		}
	}
}

// TestSetWaitsOnlyForItsCopy checks that `petal disk set` does not wait for a copy that it has not asked for.
func TestSetWaitsOnlyForItsCopy(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var answer any = api.Disk{Name: "d", CopiedTo: "d.copy", Labels: map[string]string{api.HomeLabel: api.FollowHome}}
		if r.URL.Path == "/v1/disks/d.copy" {
			w.WriteHeader(http.StatusInternalServerError)
			answer = api.Error{Kind: api.Internal, Message: "asked for the copy"}
		}
		json.NewEncoder(w).Encode(answer)
	}))
	for flag, waits := range map[string]bool{"--iops=50": false, "--home=follow": false, "--home=n2": true, "--scheme=mirror": true} {
		var out, stderr bytes.Buffer
		status := Run([]string{"petal", "--admin", socket, "disk", "set", "d", flag}, strings.NewReader(""), &out, &stderr)
		if (status != 0) != waits || strings.Contains(stderr.String(), "asked for the copy") != waits {
			t.Errorf("%s: exit status %d\n%s%s", flag, status, &out, &stderr)
		}
	}
}
