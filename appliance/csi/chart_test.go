package csi

import (
	"os"
	"slices"
	"strings"
	"testing"
	"text/template"

	sprig "github.com/go-task/slim-sprig/v3"
	"go.yaml.in/yaml/v3"
)

// apiVersions is Helm's .Capabilities.APIVersions.
type apiVersions []string

func (a apiVersions) Has(version string) bool { return slices.Contains(a, version) }

// containerArgs renders the chart's Deployment or DaemonSet as Helm does, and returns the arguments of each container.
func containerArgs(t *testing.T, file, settings string, cluster apiVersions) map[string][]string {
	const chart = "../../packaging/kubernetes/chart/"
	defaults, err := os.ReadFile(chart + "values.yaml")
	check(t, err)
	values := map[string]any{}
	check(t, yaml.Unmarshal(defaults, values))
	check(t, yaml.Unmarshal([]byte("{image: petal-csi, nodes: [192.0.2.11], "+settings+"}"), values))
	all := template.New("")
	render := func(name string, data any) (string, error) {
		var text strings.Builder
		err := all.ExecuteTemplate(&text, name, data)
		return text.String(), err
	}
	all.Funcs(sprig.TxtFuncMap()).Funcs(template.FuncMap{"include": render, "required": func(_ string, v any) any { return v }})
	_, err = all.ParseFiles(chart+"templates/_helpers.tpl", chart+"templates/"+file)
	check(t, err)
	text, err := render(file, map[string]any{
		"Values": values, "Release": map[string]any{"Namespace": "petal"}, "Capabilities": map[string]any{"APIVersions": cluster}})
	check(t, err)
	var workload struct {
		Spec struct {
			Template struct {
				Spec struct {
					Containers []struct {
						Name string
						Args []string
					}
				}
			}
		}
	}
	check(t, yaml.Unmarshal([]byte(text), &workload))
	args := map[string][]string{}
	for _, c := range workload.Spec.Template.Spec.Containers {
		args[c.Name] = c.Args
	}
	return args
}

// TestChartGroupSnapshots checks when csi-snapshotter gets its feature gate. Without the gate it ignores
// group snapshots. With the gate it takes no snapshots at all until their resource definitions exist.
func TestChartGroupSnapshots(t *testing.T) {
	const single, group = "snapshot.storage.k8s.io/v1", "groupsnapshot.storage.k8s.io/v1"
	for _, c := range []struct {
		name, settings string
		cluster        apiVersions
		want           bool
	}{
		{"all definitions", "snapshots: true", apiVersions{single, group}, true},
		{"values of an earlier chart", "snapshots: true, groupSnapshots: null", apiVersions{single, group}, true},
		{"helm template, without a cluster", "snapshots: true", nil, true},
		{"no definitions for groups", "snapshots: true", apiVersions{single}, false},
		{"turned off", "snapshots: true, groupSnapshots: false", apiVersions{single, group}, false},
	} {
		args := containerArgs(t, "controller.yaml", c.settings, c.cluster)["snapshotter"]
		if len(args) == 0 || slices.Contains(args, "--feature-gates=CSIVolumeGroupSnapshot=true") != c.want {
			t.Errorf("%s: the snapshotter has the arguments %q", c.name, args)
		}
	}
}

// TestChartNamesTheMachine checks that the node service does not depend on host names, which cloned machines may share.
func TestChartNamesTheMachine(t *testing.T) {
	if args := containerArgs(t, "node.yaml", "", nil)["driver"]; !slices.Contains(args, "--machine=$(MACHINE)") {
		t.Errorf("the driver has the arguments %q", args)
	}
}

// TestChartTimeouts checks that every sidecar gives the driver a minute to answer. With its default of one second,
// the registrar exits on a machine that is busy starting pods.
func TestChartTimeouts(t *testing.T) {
	for file, want := range map[string]int{"controller.yaml": 5, "node.yaml": 2} {
		containers := containerArgs(t, file, "snapshots: true", nil)
		if len(containers) != want {
			t.Errorf("%s has %d containers instead of %d", file, len(containers), want)
		}
		for name, args := range containers {
			if name != "driver" && !slices.Contains(args, "--timeout=60s") {
				t.Errorf("the %s has the arguments %q", name, args)
			}
		}
	}
}

func TestChartUsesCHAP(t *testing.T) {
	for _, file := range []string{"controller.yaml", "node.yaml"} {
		if args := containerArgs(t, file, "", nil)["driver"]; !slices.Contains(args, "--chap-file=/etc/petal-chap/secret") {
			t.Errorf("the driver in %s has the arguments %q", file, args)
		}
	}
}
