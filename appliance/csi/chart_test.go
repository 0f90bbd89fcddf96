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

// controllerArgs renders the chart's Deployment as Helm does, and returns the arguments of each container.
func controllerArgs(t *testing.T, settings string, cluster apiVersions) map[string][]string {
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
	_, err = all.ParseFiles(chart+"templates/_helpers.tpl", chart+"templates/controller.yaml")
	check(t, err)
	text, err := render("controller.yaml", map[string]any{
		"Values": values, "Release": map[string]any{"Namespace": "petal"}, "Capabilities": map[string]any{"APIVersions": cluster}})
	check(t, err)
	var deployment struct {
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
	check(t, yaml.Unmarshal([]byte(text), &deployment))
	args := map[string][]string{}
	for _, c := range deployment.Spec.Template.Spec.Containers {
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
		args := controllerArgs(t, c.settings, c.cluster)["snapshotter"]
		if len(args) == 0 || slices.Contains(args, "--feature-gates=CSIVolumeGroupSnapshot=true") != c.want {
			t.Errorf("%s: the snapshotter has the arguments %q", c.name, args)
		}
	}
}
