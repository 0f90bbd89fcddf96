package cluster

import (
	"bytes"
	"testing"

	"petal/cluster/atomicfile"
	"petal/journal/vfs"
)

// FuzzIdentity checks that a damaged identity file is never mistaken for a missing or a valid one.
func FuzzIdentity(f *testing.F) {
	fsys := vfs.NewMemory(1 << 20)
	id := &identity{Cluster: hexID{1, 2}, Node: 3, Peers: []Peer{{Node: 1, Name: "a", Addresses: []string{"h:1"}}}}
	if err := id.write(fsys); err != nil {
		f.Fatal(err)
	}
	good, err := readFile(fsys, identityName, 1<<20)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(good)
	f.Add([]byte("{}"))
	f.Add([]byte(`{"cluster":"00","server":1}`))
	f.Add(bytes.Replace(good, []byte(`"server": 3`), []byte(`"server": -1`), 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		if err := atomicfile.WriteFS(fsys, identityName, b); err != nil {
			t.Fatal(err)
		}
		got, err := readIdentity(fsys)
		if err == nil && (got == nil || got.Node == 0 || got.Cluster == (hexID{})) {
			t.Errorf("%q is read as %+v", b, got)
		}
	})
}
