package appliance

import (
	"bytes"
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"petal/tools/testenv"
)

// allowed lists the packages of petal that each package may import. A line that begins with ">" continues the
// previous one. Imports point only to earlier lines. Think before you extend a rule, and note a surprising
// import below. Tests may import any package.
const allowed = `
target/serial
target/scsi
target/iscsi              > target/serial
target/login              > target/iscsi, target/serial
target/lun                > target/scsi
target/session            > target/iscsi, target/login, target/lun, target/scsi, target/serial
target                    > target/session, target/lun, target/login, target/iscsi
target/initiator          > target/iscsi, target/scsi, target/serial, target/login
target/initiator/load     > target/initiator, target/scsi
target/hosttest           > target/initiator, target/scsi

journal/vfs
journal/record
journal                   > journal/record, journal/vfs
placement
placement/erasure         > placement

cluster/times
cluster/invariants
cluster/slab              > cluster/invariants
cluster/loop
cluster/badsector         > placement
cluster/job               > cluster/times
cluster/qos               > cluster/times
cluster/waits             > cluster/times, placement
cluster/share             > cluster/times, cluster/waits, placement
cluster/blocklock         > placement
cluster/cache             > cluster/slab, placement
cluster/wire              > cluster/cache, cluster/slab, cluster/waits, placement
cluster/link              > cluster/invariants, placement
cluster/atomicfile        > journal/vfs
cluster/credential
cluster/dmcrypt
cluster/mounts
cluster/peer/pki          > cluster/credential, placement, cluster/atomicfile
cluster/peer              > cluster/peer/pki, cluster/cache, cluster/loop, cluster/wire, cluster/slab, cluster/times, placement
cluster/brick/defect
cluster/brick/inflight
cluster/brick/extent      > cluster/brick/defect, journal/vfs, placement
cluster/brick/pmap        > cluster/brick/defect, cluster/brick/extent, cluster/brick/inflight, journal, journal/vfs, placement
cluster/brick/hollow      > cluster/brick/extent, cluster/brick/pmap, journal/vfs, placement
cluster/brick             > journal, journal/vfs, journal/record, cluster/slab, cluster/cache, cluster/loop, cluster/mounts, placement
                          > cluster/atomicfile, cluster/brick/defect, cluster/brick/extent, cluster/brick/inflight, cluster/brick/pmap
                          > cluster/share, cluster/waits
cluster/phrase
cluster/grant             > placement
cluster/meta/metapb
cluster/meta/internal/table
cluster/meta/internal/conv    > placement
cluster/meta/internal/command > cluster/meta/metapb
cluster/meta/change           > cluster/meta/metapb, placement
cluster/meta/internal/uuid    > cluster/meta/change
cluster/meta/logins       > cluster/meta/change, cluster/meta/metapb, placement
cluster/meta/layout       > cluster/meta/change, cluster/meta/metapb, placement, cluster/times
cluster/meta/disks        > cluster/meta/change, cluster/meta/metapb, placement, cluster/meta/layout, cluster/meta/logins
cluster/meta/exports      > cluster/meta/change, cluster/meta/metapb, placement, cluster/meta/disks, cluster/grant
cluster/meta/plans        > cluster/meta/change, cluster/meta/metapb, placement, cluster/meta/disks
cluster/meta              > cluster/meta/change, cluster/meta/metapb, placement, cluster/meta/layout, cluster/meta/logins
                          > cluster/meta/disks, cluster/meta/exports, cluster/meta/plans
cluster/meta/control      > cluster/meta, cluster/meta/metapb, placement
cluster/meta/metatest     > cluster/meta, cluster/meta/metapb, placement
cluster/grey              > cluster/meta, cluster/meta/metapb, cluster/times, placement
cluster/consensus         > cluster/grey, cluster/meta, cluster/meta/metapb, cluster/times, journal, journal/vfs, placement, cluster/atomicfile
cluster/shard             > cluster/brick, cluster/cache, cluster/meta, cluster/slab, cluster/times, cluster/wire, placement, placement/erasure
                          > cluster/share, cluster/waits
cluster/replica           > cluster/blocklock, cluster/brick, cluster/cache, cluster/link, cluster/meta, cluster/shard, cluster/slab
                          > cluster/badsector, cluster/share, cluster/times, cluster/waits, cluster/wire, placement
cluster/keeper            > cluster/brick, cluster/job, cluster/meta, cluster/meta/metapb, cluster/replica, cluster/shard, cluster/slab
                          > cluster/times, cluster/wire, placement
cluster/volume            > cluster/blocklock, cluster/meta, cluster/replica, cluster/slab, cluster/times, cluster/waits, cluster/wire, placement
cluster/volume/volumetest
cluster/waits/cause       > cluster/meta, cluster/waits, placement
cluster/query             > cluster/job, cluster/meta, cluster/qos, cluster/times, cluster/waits, cluster/wire, placement
cluster/barrier           > cluster/meta, cluster/meta/metapb, cluster/query, cluster/replica, cluster/wire, placement
cluster/snapshot          > cluster/barrier, cluster/job, cluster/meta, cluster/meta/metapb, cluster/replica, cluster/times, cluster/volume, placement
                          > cluster/badsector
cluster                   > cluster/barrier, cluster/query, cluster/brick, cluster/cache, cluster/job, cluster/consensus, cluster/keeper
                          > cluster/shard, cluster/meta, cluster/meta/metapb, cluster/peer, cluster/peer/pki, cluster/qos, cluster/replica
                          > cluster/slab, cluster/times, cluster/volume, cluster/wire, journal, journal/vfs, placement, cluster/snapshot, cluster/loop
                          > cluster/credential, cluster/dmcrypt, cluster/mounts, cluster/atomicfile, cluster/share, cluster/waits, cluster/waits/cause
                          > cluster/grey, cluster/badsector, cluster/grant
cluster/sim               > cluster, cluster/volume, cluster/brick, cluster/cache, cluster/job, cluster/consensus, cluster/keeper, cluster/link
                          > cluster/meta, cluster/meta/metapb, cluster/replica, cluster/slab, cluster/times, cluster/wire, journal, journal/vfs
                          > placement, placement/erasure, cluster/grey
cluster/explore           > cluster/link, placement

appliance/bounded
appliance/config
appliance/api/internal/protocol
appliance/api             > appliance/api/internal/protocol
appliance/api/server      > appliance/api, appliance/api/internal/protocol
appliance/stream          > cluster/grant
appliance/image           > appliance/stream
appliance/backup          > appliance/api, appliance/stream, cluster/mounts, cluster/atomicfile, appliance/bounded
appliance/backup/s3test
appliance/backup/served   > appliance/api, appliance/backup, appliance/config, target, target/lun
appliance/rebuild         > appliance/api, appliance/backup, cluster/meta, target/initiator, target/iscsi
appliance/drive           > cluster/dmcrypt, cluster/atomicfile, appliance/bounded
appliance/health          > appliance/drive, appliance/api, appliance/config, cluster/meta, cluster/meta/metapb, cluster/times, placement
appliance/apierr          > cluster, cluster/meta, cluster/volume, appliance/api
appliance/people          > cluster/meta, cluster/meta/metapb, appliance/api, appliance/apierr
appliance/people/providertest
appliance/notify          > cluster/job, appliance/api, appliance/config, appliance/health, appliance/bounded
appliance/logging         > appliance/api, appliance/config, appliance/bounded
appliance/audit           > appliance/api, appliance/bounded
appliance/history         > cluster/atomicfile
appliance/hostscript      >
appliance/keypair         > appliance/config, appliance/bounded
appliance/export          > cluster, cluster/meta, cluster/query, cluster/volume, placement, target, target/lun, appliance/config
                          > cluster/loop, target/session, appliance/bounded, cluster/grant
appliance/doctor          > placement, cluster/meta, cluster/peer, appliance/api, appliance/config, appliance/export, appliance/keypair
                          > appliance/drive, cluster/mounts, appliance/bounded
appliance/offline         > cluster, cluster/brick, cluster/meta, cluster/slab, cluster/times, journal/vfs, placement, appliance/api
                          > appliance/config, appliance/export, appliance/health, appliance/keypair, appliance/logging, cluster/credential, cluster/mounts
                          > cluster/dmcrypt, cluster/atomicfile, appliance/bounded
appliance/telemetry       > cluster, cluster/job, cluster/meta, cluster/query, placement, target, target/scsi, appliance/api, appliance/config
                          > appliance/export, appliance/health, appliance/apierr, appliance/audit, appliance/history, appliance/bounded
appliance/transfer        > cluster, cluster/job, cluster/meta, cluster/volume, placement, appliance/api, appliance/apierr, appliance/health
                          > appliance/stream, appliance/backup, cluster/meta/metapb, cluster/query, cluster/waits/cause
                          > appliance/rebuild, cluster/badsector, cluster/grant, cluster/mounts
appliance/internal/lists
appliance/access          > cluster, cluster/grant, cluster/meta, cluster/meta/metapb, cluster/query, placement, target, target/lun, appliance/api
                          > appliance/api/server, appliance/apierr, appliance/config, appliance/export, appliance/hostscript, appliance/stream
                          > appliance/telemetry, appliance/internal/lists
appliance/admin           > appliance/access, appliance/internal/lists
                          > cluster, cluster/job, cluster/meta, cluster/meta/metapb, cluster/query, cluster/snapshot, cluster/times, placement, target
                          > appliance/people
                          > appliance/api, appliance/api/server, appliance/apierr, appliance/config, appliance/export, appliance/health
                          > appliance/doctor, appliance/keypair, appliance/logging, appliance/notify, appliance/stream, appliance/telemetry, appliance/transfer
                          > appliance/backup, appliance/drive, appliance/rebuild, cluster/grant
appliance/web/form        > appliance/api, appliance/api/server, appliance/config
appliance/web             > appliance/admin, appliance/api, appliance/api/server, appliance/health, appliance/people, appliance/web/form
appliance                 > cluster, cluster/meta, target, appliance/admin, appliance/api, appliance/api/server, appliance/config
                          > appliance/people
                          > appliance/export, appliance/keypair, appliance/logging, appliance/offline, appliance/telemetry, appliance/transfer
                          > appliance/web, cluster/loop, cluster/atomicfile, appliance/bounded
appliance/setup           > appliance/drive, appliance/api, appliance/config, appliance/offline, cluster/credential, appliance/bounded, cluster/atomicfile
                          > cluster/mounts
appliance/demo            > appliance/api, appliance/config, target/initiator, cluster/mounts
appliance/attach/host     > target/scsi, cluster/atomicfile, journal/vfs
appliance/attach          > appliance/attach/host, appliance/api, appliance/config, cluster/atomicfile
appliance/cli             > appliance/doctor, appliance/setup, appliance/demo, cluster/meta, target/initiator, target/initiator/load, target/iscsi
                          > appliance, appliance/api, appliance/config, appliance/attach, appliance/drive, placement
                          > appliance/health, appliance/image, appliance/offline, appliance/stream, appliance/transfer, appliance/backup
                          > appliance/backup/served
                          > appliance/rebuild
appliance/cmd/petal       > appliance/cli
appliance/benchtab        > target/initiator, target/initiator/load, appliance/api, appliance/config
appliance/operator        > appliance/api, cluster/brick, cluster/slab, journal/vfs
appliance/integration     > appliance/api, appliance/stream, target/initiator, target/initiator/load
appliance/csi/filesystem  > appliance/attach/host
appliance/csi             > appliance/attach/host, appliance/csi/filesystem, appliance/api, appliance/config, placement, cluster/atomicfile
appliance/csi/cmd/petal-csi > appliance/csi, appliance/config
target/peers/gotgt

tools/testenv
tools/test                > tools/testenv
`

// stateParts are the packages below cluster/meta that the cluster state is made of, and its controller.
var stateParts = []string{"change", "logins", "layout", "disks", "exports", "plans", "control"}

// mayImport reports whether a package with the given rules may import another. Three kinds of imports need no rule of
// their own, but are subject to the walls.
func mayImport(rules []string, to string) bool {
	part, inMeta := strings.CutPrefix(to, "cluster/meta/")
	return slices.Contains(rules, to) || to == "cluster/phrase" ||
		inMeta && slices.Contains(stateParts, part) && slices.Contains(rules, "cluster/meta") ||
		inMeta && strings.HasPrefix(part, "internal/") // the compiler limits these to cluster/meta
}

// Reasons for imports that may be surprising:
//   - target > login, iscsi: the target runs the login phase itself, before a session exists.
//   - telemetry > scsi: metrics classify commands by operation code.
//   - offline > cluster/brick, cluster/slab: a brick is checked without a node.
//   - offline > export: a node's options include its portals, as export announces them.
//   - export > cluster/volume: a volume is the lun.Disk behind a unit.
//   - cli > cluster/meta: it prints the names of versions and features.
//   - cli > initiator, iscsi: `petal debug bench` explains why its login was refused.
//   - rebuild > initiator, iscsi: a login finds out whether the old cluster still runs.
//   - wire, peer > cache: data is lent as cache.Refs, from the socket to the drive and back.

// walls lists dependencies that must not exist, not even through other packages.
var walls = []struct{ from, to, reason string }{
	{"target", "cluster", "the target works with any disk; appliance/export connects the two"},
	{"cluster", "target", "the cluster stores chunks for any client; appliance/export connects the two"},
	{"journal", "placement", "the journal stores opaque bytes, and knows nothing of chunks"},
	{"journal", "cluster", "the journal serves both bricks and raft"},
	{"cluster/meta", "journal", "the state machine does no I/O; cluster/consensus stores and replicates it"},
	{"cluster/meta", "cluster/consensus", "the state machine knows nothing of raft"},
	{"placement", "*", "placement is a pure function that gives the same result on every node"},
	{"target/scsi", "*", "it holds only the formats of the standard"},
	{"appliance/config", "*", "config check runs anywhere"},
	{"appliance/stream", "cluster/meta", "its files must stay readable by every version"},
	{"appliance/cmd", "appliance/backup/s3test", "it is only for tests"},
	{"appliance/cmd", "appliance/people/providertest", "it is only for tests"},
	{"appliance/cmd", "cluster/meta/metatest", "it is only for tests"},
	{"appliance/api", "*", "the API's types are a library for other programs"},
}

// purity lists imports that state machines must not have. They get time, randomness and data from their
// events.
var purity = map[string][]string{
	"placement":    {"net", "os", "time", "math/rand", "math/rand/v2", "crypto/rand", "sync"},
	"cluster/link": {"net", "os", "math/rand", "math/rand/v2", "crypto/rand", "sync"},
	"cluster/meta": {"net", "os", "io/fs", "math/rand", "math/rand/v2", "sync"},
	"target/login": {"net", "os", "time", "math/rand", "math/rand/v2", "crypto/rand", "sync"},
	"target/scsi":  {"net", "os", "math/rand", "math/rand/v2", "sync"},
}

// modules lists the external modules that petal uses, each with its purpose.
var modules = map[string]string{
	"filippo.io/age":                      "encrypts backups",
	"github.com/johannesboyne/gofakes3":   "an S3 server for tests; not in the binary petal",
	"github.com/minio/minio-go/v7":        "the S3 client for backups",
	"golang.org/x/sync":                   "groups of concurrent requests to a backup store",
	"github.com/BurntSushi/toml":          "petal.toml",
	"github.com/anishathalye/porcupine":   "checks histories in tests; not in the binary petal",
	"pgregory.net/rapid":                  "draws random commands in tests; not in the binary petal",
	"github.com/cespare/xxhash/v2":        "digests by which a token for copy offload notices changed data; Pebble brings it anyway",
	"github.com/cockroachdb/pebble/v2":    "a brick's physical map",
	"github.com/coreos/go-oidc/v3":        "logging in through OpenID Connect",
	"golang.org/x/oauth2":                 "the code flow of OpenID Connect",
	"golang.org/x/crypto":                 "Argon2id for passwords",
	"golang.org/x/text":                   "Unicode normalization of passwords",
	"github.com/coreos/go-systemd/v22":    "sd_notify, watchdog",
	"github.com/danielgtaylor/huma/v2":    "the admin API and its OpenAPI document",
	"github.com/jedib0t/go-pretty/v6":     "the width of text on a terminal",
	"github.com/klauspost/compress":       "zstd for streams of snapshots",
	"github.com/klauspost/reedsolomon":    "the arithmetic of parity",
	"github.com/prometheus/client_golang": "metrics",
	"github.com/urfave/cli/v2":            "command line, completion, manual page",
	"go.etcd.io/raft/v3":                  "agreement",
	"github.com/moby/sys/mountinfo":       "reading the mount table",
	"golang.org/x/sys":                    "O_DIRECT, preadv, fallocate",
	"golang.org/x/time":                   "throttles",
	"google.golang.org/protobuf":          "the cluster state",
	"github.com/gostor/gotgt":             "a peer that the bench measures; not in the binary petal",
	"github.com/sirupsen/logrus":          "gotgt's log; not in the binary petal",

	// These are in the module appliance/csi only.
	"github.com/container-storage-interface/spec": "the calls of Kubernetes to a driver",
	"google.golang.org/grpc":                      "the transport of those calls",
	"k8s.io/mount-utils":                          "mounting and growing file systems",
	"k8s.io/utils":                                "mount-utils runs programs through it",
}

// maxLines is the maximum length of a source file.
const maxLines = 600

type source struct {
	path string // from the root, "cluster/node.go"
	text []byte
	file *ast.File
	test bool
}

func (s source) pkg() string { return filepath.ToSlash(filepath.Dir(s.path)) }

var fset = token.NewFileSet()

// sources parses all Go files of the module except generated ones.
func sources(t *testing.T) []source {
	t.Helper()
	var out []source
	err := filepath.WalkDir("..", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (strings.HasPrefix(d.Name(), ".") && len(d.Name()) > 2 || d.Name() == "testdata") {
			return fs.SkipDir
		}
		if !strings.HasSuffix(path, ".go") {
			return nil
		}
		file, err := parser.ParseFile(fset, path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		text := readFile(t, path)
		if !ast.IsGenerated(file) {
			out = append(out, source{strings.TrimPrefix(filepath.ToSlash(path), "../"), text, file, strings.HasSuffix(path, "_test.go")})
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(out) < 50 {
		t.Fatalf("only %d files found: is this run in appliance/?", len(out))
	}
	return out
}

// imports returns the imports of a file, divided into petal's packages and others.
func imports(s source) (ours, others []string) {
	for _, i := range s.file.Imports {
		path := strings.Trim(i.Path.Value, `"`)
		if rest, ok := strings.CutPrefix(path, "petal/"); ok {
			ours = append(ours, rest)
		} else {
			others = append(others, path)
		}
	}
	return ours, others
}

func TestImportsPointDown(t *testing.T) {
	testenv.NoRace(t)
	rules := map[string][]string{}
	pkg := ""
	for line := range strings.Lines(allowed) {
		name, list, _ := strings.Cut(line, ">")
		pkg = cmp.Or(strings.TrimSpace(name), pkg)
		for _, to := range strings.Split(list, ",") {
			if to = strings.TrimSpace(to); to != "" && rules[to] == nil {
				t.Errorf("%s > %s: rules come after the packages that they allow", pkg, to)
			}
			rules[pkg] = append(rules[pkg], to)
		}
	}
	edges := map[string]map[string]bool{}
	for _, s := range sources(t) {
		if s.test {
			continue
		}
		ours, _ := imports(s)
		if rules[s.pkg()] == nil {
			t.Errorf("%s: no rule for package %s: add a line to allowed in appliance/arch_test.go, as low as it goes", s.path, s.pkg())
		}
		for _, to := range ours {
			if edges[s.pkg()] == nil {
				edges[s.pkg()] = map[string]bool{}
			}
			edges[s.pkg()][to] = true
			if rules[s.pkg()] != nil && !mayImport(rules[s.pkg()], to) {
				t.Errorf("%s imports %s: allowed are %v", s.path, to, rules[s.pkg()])
			}
		}
	}
	checkWalls(t, edges)
}

// checkWalls follows all imports from one side of each wall.
func checkWalls(t *testing.T, edges map[string]map[string]bool) {
	for _, w := range walls {
		for from := range edges {
			if from != w.from && !strings.HasPrefix(from, w.from+"/") {
				continue
			}
			seen := map[string]bool{}
			var walk func(pkg string)
			walk = func(pkg string) {
				for to := range edges[pkg] {
					if seen[to] {
						continue
					}
					seen[to] = true
					if w.to == "*" && !strings.HasPrefix(to+"/", w.from+"/") || to == w.to || strings.HasPrefix(to, w.to+"/") {
						t.Errorf("%s reaches %s: %s", from, to, w.reason)
					}
					walk(to)
				}
			}
			walk(from)
		}
	}
}

func TestPurity(t *testing.T) {
	testenv.NoRace(t)
	for _, s := range sources(t) {
		_, others := imports(s)
		if s.test {
			continue
		}
		pkg := s.pkg()
		if strings.HasPrefix(pkg, "cluster/meta/") {
			pkg = "cluster/meta"
		}
		for _, forbidden := range purity[pkg] {
			if slices.Contains(others, forbidden) {
				t.Errorf("%s imports %s: package %s must get time, randomness and data from its events", s.path, forbidden, s.pkg())
			}
		}
		if purity[pkg] == nil {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if g, ok := n.(*ast.GoStmt); ok {
				t.Errorf("%s: a goroutine in a pure package; only its callers may start goroutines", fset.Position(g.Pos()))
			}
			return true
		})
	}
}

// TestStateIsOnlyRead checks that only the state machine makes the values that can change a cluster state.
func TestStateIsOnlyRead(t *testing.T) {
	testenv.NoRace(t)
	for _, s := range sources(t) {
		if strings.HasPrefix(s.path, "cluster/meta/") && s.pkg() != "cluster/meta/control" {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if sel, ok := n.(*ast.SelectorExpr); ok && (sel.Sel.Name == "Edit" || sel.Sel.Name == "Begin") && slices.Contains(stateParts, fmt.Sprint(sel.X)) {
				t.Errorf("%s: a cluster state is immutable; propose a command instead", fset.Position(sel.Pos()))
			}
			return true
		})
	}
}

func TestModules(t *testing.T) {
	testenv.NoRace(t)
	for _, s := range sources(t) {
		if s.test {
			continue
		}
		_, others := imports(s)
		for _, path := range others {
			if first, _, _ := strings.Cut(path, "/"); !strings.Contains(first, ".") {
				continue // standard library
			}
			known := slices.ContainsFunc(slices.Collect(maps.Keys(modules)), func(m string) bool { return path == m || strings.HasPrefix(path, m+"/") })
			if strings.HasPrefix(path, "go.etcd.io/raft/") && s.pkg() != "cluster/consensus" {
				t.Errorf("%s imports %s: only cluster/consensus uses raft", s.path, path)
			}
			if !known {
				t.Errorf("%s imports %s: add the new dependency and its purpose to modules in appliance/arch_test.go", s.path, path)
			}
		}
	}
}

// TestPackageComments checks that each package has one package comment, and that no blank line hides it from
// go doc.
func TestPackageComments(t *testing.T) {
	testenv.NoRace(t)
	comments := map[string][]string{}
	for _, s := range sources(t) {
		if s.test {
			continue
		}
		if comments[s.pkg()] == nil {
			comments[s.pkg()] = []string{}
		}
		if s.file.Doc != nil {
			comments[s.pkg()] = append(comments[s.pkg()], s.path)
			word := "Package " + s.file.Name.Name + " "
			if s.file.Name.Name == "main" {
				word = "Command "
			}
			if !strings.HasPrefix(s.file.Doc.Text(), word) {
				t.Errorf("%s: the package comment begins with %q", s.path, word)
			}
		}
		for _, c := range s.file.Comments {
			if c.End() < s.file.Package && strings.HasPrefix(c.Text(), "Package ") && c != s.file.Doc {
				t.Errorf("%s: a blank line hides the package comment from go doc", s.path)
			}
		}
	}
	for pkg, where := range comments {
		if len(where) != 1 {
			t.Errorf("package %s has %d package comments %v: it needs exactly one", pkg, len(where), where)
		}
	}
}

// TestExportedDocs checks that exported types, and exported functions of more than a few statements, have doc
// comments. Methods that implement an interface are documented by the interface.
func TestExportedDocs(t *testing.T) {
	testenv.NoRace(t)
	all := sources(t)
	explained := interfaceMethods(all)
	for _, s := range all {
		if s.test {
			continue
		}
		for _, d := range s.file.Decls {
			switch d := d.(type) {
			case *ast.FuncDecl:
				exempt := !d.Name.IsExported() || !exportedReceiver(d) || d.Recv != nil && explained[d.Name.Name]
				if !exempt && d.Doc == nil && len(d.Body.List) > fewStatements {
					t.Errorf("%s: %s has no doc comment", fset.Position(d.Pos()), d.Name.Name)
				}
			case *ast.GenDecl:
				for _, spec := range d.Specs {
					if typ, ok := spec.(*ast.TypeSpec); ok && typ.Name.IsExported() && d.Doc == nil && typ.Doc == nil && typ.Comment == nil {
						t.Errorf("%s: type %s has no doc comment", fset.Position(d.Pos()), typ.Name.Name)
					}
				}
			}
		}
	}
}

const fewStatements = 3

// interfaceMethods returns the names of all methods of interfaces in the module.
func interfaceMethods(all []source) map[string]bool {
	names := map[string]bool{}
	for _, s := range all {
		ast.Inspect(s.file, func(n ast.Node) bool {
			if i, ok := n.(*ast.InterfaceType); ok {
				for _, m := range i.Methods.List {
					for _, name := range m.Names {
						names[name.Name] = true
					}
				}
			}
			return true
		})
	}
	return names
}

func exportedReceiver(d *ast.FuncDecl) bool {
	if d.Recv == nil {
		return true
	}
	typ := d.Recv.List[0].Type
	if star, ok := typ.(*ast.StarExpr); ok {
		typ = star.X
	}
	if index, ok := typ.(*ast.IndexExpr); ok {
		typ = index.X
	}
	id, ok := typ.(*ast.Ident)
	return ok && id.IsExported()
}

func TestTidy(t *testing.T) {
	testenv.NoRace(t)
	// The words are split, so that the test does not find them in this file.
	unfinished := []string{"TO" + "DO", "FIX" + "ME", "XX" + "X"}
	for _, s := range sources(t) {
		if n := bytes.Count(s.text, []byte("\n")); n > maxLines {
			t.Errorf("%s has %d lines: the limit is %d; split the file", s.path, n, maxLines)
		}
		for _, c := range s.file.Comments {
			for _, word := range unfinished {
				if strings.Contains(c.Text(), word) {
					t.Errorf("%s: %s: finish it, or open an issue and say what the code does without it", fset.Position(c.Pos()), word)
				}
			}
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if call, ok := n.(*ast.CallExpr); ok && s.test && fmt.Sprint(callee(call)) == "time.Sleep" && !strings.HasPrefix(s.path, "appliance/") {
				t.Errorf("%s: tests do not sleep; wait for what is to happen", fset.Position(call.Pos()))
			}
			return true
		})
	}
}

func callee(c *ast.CallExpr) string {
	if sel, ok := c.Fun.(*ast.SelectorExpr); ok {
		if x, ok := sel.X.(*ast.Ident); ok {
			return x.Name + "." + sel.Sel.Name
		}
	}
	return ""
}
