// Package protocol holds the details that the API's client and its server must agree on, but that
// users of the client do not need: header names, timeouts, small request bodies, and the rule that
// marks a field as secret. It imports only the standard library.
package protocol

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"
)

// Names used in requests and responses.
const (
	// QuorumHeader is "no" in the responses of a node that has no quorum.
	QuorumHeader = "Petal-Quorum"
	// WarningHeader carries one warning, quoted as in Go so that it is ASCII.
	WarningHeader = "Petal-Warning"
	// VersionHeader carries the version of a target on which a change depends, in double quotes.
	VersionHeader = "If-Match"
	// ForceHeader is "yes" if a request may admit a host that has lost its access without logging out.
	ForceHeader = "Petal-Force"
	// DiskHeader carries NAME=ID for a disk that the request must not confuse with another one. It may be repeated.
	DiskHeader = "Petal-Disk"
	// ErrorTrailer follows a download that failed midway. It carries an api.Error as JSON, quoted as in Go.
	ErrorTrailer = "Petal-Error"
	// StreamType is the content type of a snapshot stream.
	StreamType = "application/vnd.petal.stream"
	// ContentsPath ends the path for downloading and uploading a disk's contents.
	ContentsPath = "/contents"
)

// Limits that both sides apply.
const (
	MaxText    = 1024 // bytes of one value in a request
	MaxMessage = 2048 // bytes of a message, a hint or a warning

	// Timeout is how long a client waits for the response to a read-only request. A node responds in much
	// less time, even if it has no quorum.
	Timeout = 10 * time.Second
	// IdleTimeout is how long each side of a transfer waits for the other side's next bytes.
	IdleTimeout = 5 * time.Minute
)

// Context keys.
type (
	// WarningsKey is the key of the *[]string that collects the warnings of a request.
	WarningsKey struct{}
	// VersionKey is the key of the string that a client sends in VersionHeader.
	VersionKey struct{}
	// ForceKey marks the context of a request that has ForceHeader.
	ForceKey struct{}
	// DisksKey is the key of the map that a client sends in DiskHeader.
	DisksKey struct{}
	// DashboardKey marks a request that the dashboard has sent from within the node's process.
	DashboardKey struct{}
)

// These types are the JSON bodies of some requests. Users of the client do not need them, because the
// client's methods take their fields as separate arguments. The type names are the schema names in
// /openapi.json, so they must not change.
type (
	MapBody struct {
		Disk       string   `json:"disk" scope:"disk"`
		LUN        *uint16  `json:"lun,omitempty" maximum:"255"`
		Initiators []string `json:"initiators,omitempty" scope:"host" doc:"initiators and groups that see the LUN; default: those of the disk's stored access rules, or all that may log in"`
		Open       bool     `json:"open,omitempty" doc:"do not apply the stored access rules of the disk; needed if nothing would restrict the LUN"`
		Force      bool     `json:"force,omitempty" doc:"use the LUN even if hosts may still send the writes of another disk to it"`
	}
	NameBody struct {
		Name string `json:"name" scope:"target"`
	}
	EndBody struct {
		Incarnation uint64 `json:"incarnation" minimum:"1"`
	}
	OnBody struct {
		On bool `json:"on"`
	}
	ThrottleBody struct {
		Rate int64 `json:"rate" minimum:"1048576" doc:"bytes per second"`
	}
	AclBody struct {
		Initiators []string `json:"initiators" scope:"host"`
	}
	HostsBody struct {
		Initiators []string `json:"initiators" scope:"host" maxItems:"1024" nullable:"false" doc:"initiators and groups"`
	}
)

// ShortPath returns a path to the same socket that fits into a Unix socket address, which holds at most 107
// bytes. If path is too long, ShortPath on Linux opens the socket's directory and returns a path through
// /proc/self/fd. That path is valid until the caller calls release, which closes the directory.
func ShortPath(path string) (short string, release func(), err error) {
	if len(path) < 100 || runtime.GOOS != "linux" {
		return path, func() {}, nil
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return "", nil, err
	}
	return fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), filepath.Base(path)), func() { dir.Close() }, nil
}
