package attach

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"petal/appliance/api"
	"petal/appliance/attach/host"
	"petal/appliance/config"
	"petal/cluster/atomicfile"
)

// A note is what a host remembers about a disk. It is written before each change that Detach must undo, and it is
// enough to attach the disk without the API. It contains no secrets.
type note struct {
	host.Disk         // Portals has all that offer the target, the preferred ones first
	Paths      int    `json:"paths"` // how many of them to use
	User       string `json:"user,omitempty"`
	MutualUser string `json:"mutual_user,omitempty"`
	Persistent bool   `json:"persistent,omitempty"`
	Granted    grant  `json:"granted,omitempty"`
	GrantedAs  string `json:"granted_as,omitempty"` // the entry that Attach has added; if empty, the initiator name
}

// reachable is false for the note of a disk that was about to be exported when the command was interrupted.
func (n note) reachable() bool { return n.Target != "" }

// notes is a directory with a file for each note.
type notes string

var diskName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,62}$`)

// checkName refuses a text that cannot be the name of a disk, and so must not become part of a path.
func checkName(name string) error {
	if diskName.MatchString(name) {
		return nil
	}
	advice := "`petal disk list` shows the disks of the cluster, and `petal attach --list` those of this host"
	if strings.Contains(name, "@") {
		advice = "to attach a snapshot, make a disk of it with `petal snapshot clone`"
	}
	return &api.Error{Kind: api.Invalid, Message: fmt.Sprintf("%q is not the name of a disk", api.Excerpt(name, 200)), Advice: advice}
}

func (d notes) file(name string) string { return filepath.Join(string(d), name+".json") }

// names returns the sorted names of the disks that have a note.
func (d notes) names() (names []string, _ error) {
	files, err := os.ReadDir(string(d))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, f := range files {
		if name, ok := strings.CutSuffix(f.Name(), ".json"); ok {
			names = append(names, name)
		}
	}
	return names, err
}

func (d notes) read(name string) (n note, found bool, _ error) {
	text, err := config.ReadFile(d.file(name), 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		return n, false, nil
	} else if err != nil {
		return n, false, err
	}
	if n, err = parseNote(text); err != nil {
		return note{}, false, config.WithHint(fmt.Errorf("%s is damaged: %w", d.file(name), err), "remove the file, and attach the disk again")
	}
	return n, true, nil
}

func parseNote(text []byte) (n note, err error) {
	switch err = json.Unmarshal(text, &n); {
	case err != nil || !n.reachable() && n.Granted == inList:
	case n.LUN == nil || n.Paths < 1:
		err = errors.New("the LUN or the number of paths is missing")
	default:
		err = n.Check()
	}
	return n, err
}

// write replaces a note atomically and durably.
func (d notes) write(name string, n note) error {
	text, err := json.Marshal(n)
	if err != nil {
		return err
	}
	if old, _ := os.ReadFile(d.file(name)); string(old) == string(text) {
		return nil // also if the file system is full
	}
	if err := os.MkdirAll(string(d), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(d.file(name), text, atomicfile.Options{Perm: 0o666})
}

// remove durably removes a note, if there is one.
func (d notes) remove(name string) error {
	if err := errors.Join(os.RemoveAll(d.file(name)+atomicfile.Suffix), os.RemoveAll(d.file(name))); err != nil {
		return err
	}
	if err := atomicfile.SyncDir(string(d)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
