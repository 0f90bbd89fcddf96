package csi

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"petal/appliance/attach/host"
	"petal/cluster/atomicfile"
)

// A note is the record that the node service keeps about a volume while the volume is staged. It is needed
// because the calls after NodeStageVolume identify the volume only by its ID. A note contains no secrets.
type note struct {
	host.Disk
	ReadOnly bool   `json:"read_only,omitempty"` // this machine must not write to the volume
	OnlyAt   string `json:"only_at,omitempty"`   // path at which a single-pod volume was last published
	Remount  string `json:"remount,omitempty"`   // staging path of a failed file system that is waiting to be remounted
}

// notes is a directory with a file for each note.
type notes string

func (n notes) file(volume string) string { return filepath.Join(string(n), volume+".json") }

// volumes returns the IDs of the volumes that have a note.
func (n notes) volumes() (ids []string) {
	files, _ := os.ReadDir(string(n))
	for _, f := range files {
		if id, ok := strings.CutSuffix(f.Name(), ".json"); ok {
			ids = append(ids, id)
		}
	}
	return ids
}

func (n notes) read(volume string) (out note, found bool, err error) {
	if !isVolumeID(volume) {
		return out, false, nil
	}
	text, err := os.ReadFile(n.file(volume))
	if errors.Is(err, fs.ErrNotExist) {
		return out, false, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &out)
	}
	if err == nil {
		err = out.Check()
	}
	if err != nil {
		return note{}, false, fmt.Errorf("%s: %w", n.file(volume), err)
	}
	return out, true, nil
}

// write replaces a note atomically and durably.
func (n notes) write(volume string, x note) error {
	text, err := json.Marshal(x)
	if err != nil {
		return err
	}
	return atomicfile.Write(n.file(volume), append(text, '\n'), atomicfile.Options{Perm: 0o666})
}

func (n notes) remove(volume string) error { return os.Remove(n.file(volume)) }
