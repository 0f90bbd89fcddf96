package backup

import (
	"bytes"
	"reflect"
	"testing"

	"petal/appliance/api"
)

// TestDiskSettings checks that each backup has the settings of its time, which only the private key reveals.
func TestDiskSettings(t *testing.T) {
	r, want := onDirectory(t), &api.RestoredDisk{Scheme: "mirror3", Labels: map[string]string{"customer": "confidential"}}
	r.snapshot(4, 1)
	without := r.write()
	r.snapshot(4, 2)
	source := r.source()
	source.Settings = want
	with := must(r.Write(t.Context(), source))
	if got := must(r.Store.DiskSettings(t.Context(), with, r.keys)); !reflect.DeepEqual(got, want) {
		t.Errorf("the settings are %+v", got)
	}
	if got := must(r.Store.DiskSettings(t.Context(), without, r.keys)); got != nil {
		t.Errorf("a backup without settings has %+v", got)
	}
	if bytes.Contains(must(r.Store.openManifest(t.Context(), with)).Settings, []byte("confidential")) {
		t.Error("the manifest shows a label")
	}
}
