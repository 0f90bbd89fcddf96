// Package config reads petal.toml, the configuration file of a node. It says where the node
// stores its data, where it listens, and how much memory it may use.
//
// It parses, fills in defaults and validates; it does not look at the disk or
// the network. What the
// cluster agrees on (disks, targets, access lists, CHAP secrets) is not in this
// file but in the node's own state, changed with `petal disk` and `petal target`.
//
// Every problem is an [Error] that names the line, the key, the value and what
// to write instead; all problems of a file are reported at once.
package config

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/BurntSushi/toml"
)

// The limits of the values, which Load checks.
const (
	MinCache   = 64 << 20  // bytes
	MinJournal = 256 << 20 // bytes: four segments
	MaxJournal = 64 << 30
	MaxPortals = 16 // an initiator uses at most four per host and disk
	MaxBricks  = 64
	MaxPeers   = 64
	// MaxPortalGroup leaves room for the server's number in the 16 bits of a
	// target portal group tag: (group - 1) x 4096 + server.
	MaxPortalGroup = 15
	maxFile        = 1 << 20 // bytes of a petal.toml
)

// Defaults of the values that do not depend on the machine.
const (
	DefaultFile         = "/etc/petal/petal.toml"
	DefaultDir          = "/var/lib/petal"
	DefaultSocket       = "/run/petal/admin.sock"
	DefaultPortal       = "127.0.0.1:3260"
	DefaultIQNBase      = "iqn.2026-11.petal"
	DefaultJournal      = 1 << 30
	DefaultNopInterval  = 10 * time.Second
	DefaultNopTimeout   = 10 * time.Second
	DefaultLoginTimeout = 15 * time.Second
	DefaultDrainTimeout = 20 * time.Second
	DefaultPortalGroup  = 1
	DefaultResyncRate   = 1 << 30 // bytes per second
	DefaultColdAfter    = 4 * time.Hour
	// DefaultCertificateLife is the default of package pki.
	DefaultCertificateLife = 365 * 24 * time.Hour
	shortestCertificate    = 10 * time.Second
	longestCertificate     = 20 * 365 * 24 * time.Hour // as long as the authority's
	fractionOfMemory       = 8                         // the cache uses an eighth of the memory
	shortestNop            = time.Second
	longestTimeout         = 10 * time.Minute
	longestInterval        = 24 * time.Hour
	leastScale             = 0.1
	greatestScale          = 100.0
	longestNodeNameBytes   = 63
)

// Config is the configuration of one node. The zero value is not usable; callers start from
// Default or Load.
type Config struct {
	Node    Node
	Cluster Cluster
	Time    Time
	Bricks  []Brick  // at least one; a witness has none
	Portals []Portal // at least one; a witness has none
	Cache   int64    // bytes of the read cache
	ISCSI   ISCSI
	Admin   Admin
	Notify  Notify
	Log     Log
	Source  Source

	// AcceptLoss starts a node whose journal has lost acknowledged writes. It applies to one start
	// only (serve --accept-loss), so the file has no key for it.
	AcceptLoss bool
	// AcceptLossOf does the same for single bricks, given by path.
	AcceptLossOf []string
}

// Source says where a configuration was read.
type Source struct {
	File  string
	Lines map[string]int // by dotted key, "brick[1].path"
}

// Blame returns an Error about a key, with the number of its line if it has one.
func (s Source) Blame(key, value, problem, advice string) Error {
	e := Error{File: s.File, Line: s.Lines[key], Key: key, Problem: problem, Advice: advice}
	if value != "" {
		e.Value = strconv.Quote(value)
	}
	return e
}

// Node holds the settings of the node itself.
type Node struct {
	Name  string        // its name in the cluster, shown in status and metrics
	Named bool          // Name was configured, and is not just the host's name
	Dir   string        // directory for the node's own state; absolute
	Drain time.Duration // how long commands in flight may take to end when the node stops
}

// Cluster holds the settings for the cluster. Without Listen the node runs alone, as a cluster of
// its own.
type Cluster struct {
	Listen    string   // host:port for the other nodes; empty if there are none
	Advertise string   // host:port at which they reach this node; if empty, Listen
	Peers     []string // host:port where other nodes may be, in addition to the addresses that the cluster knows
	Site      string   // copies of the same data are placed in different sites if possible
	Hosts     []string // names of the initiators that stand in Site; one may end with *
	Plain     bool     // connect to the other nodes without TLS
	Witness   bool     // the node votes and stores no data

	CertificateLife time.Duration // the lifetime of certificates that this node signs
	ResyncRate      int64         // bytes per second at which the node copies data that it lacks
	ColdAfter       time.Duration // how often the node seals what was written to disks with parity
}

// MakeWitness makes the node a witness, which only votes: it has no portals and no bricks.
func (c *Config) MakeWitness() { c.Cluster.Witness, c.Portals, c.Bricks = true, nil, nil }

// Address returns the address at which other nodes reach this one, or an empty string.
func (c Cluster) Address() string {
	if c.Advertise != "" {
		return c.Advertise
	}
	return c.Listen
}

// TimeNames lists the keys of the intervals in [time], in the order of Time.Intervals.
var TimeNames = [...]string{"lease", "renewal", "guard", "collect", "tick", "heartbeat", "election", "admission", "command", "complain", "barrier", "replace"}

// Time holds the intervals that the protocol between the nodes uses. They must be the same at all
// nodes of a cluster.
type Time struct {
	Scale     float64                       // all intervals are multiplied by it
	Intervals [len(TimeNames)]time.Duration // in the order of TimeNames; 0 means the default
}

// Brick is one disk's directory.
type Brick struct {
	Path     string // absolute; nothing else may use it
	Journal  int64  // bytes
	Capacity int64  // the most bytes it may use, including the journal; 0 means the space of its file system
}

// Portal is an address at which initiators log in.
type Portal struct {
	Listen    string // host:port; an empty host means every address
	Advertise string // host:port that discovery reports; if empty, the address that the initiator used
	Group     uint16 // 1 to MaxPortalGroup: portals of one group make one SCSI port
}

// ISCSI holds the timers and names of the iSCSI target.
type ISCSI struct {
	IQNBase      string        // targets are named IQNBase:NAME unless specified otherwise
	NopInterval  time.Duration // silence after which a session is pinged
	NopTimeout   time.Duration // if a ping is not answered for this long, the connection ends
	LoginTimeout time.Duration // for the whole login phase
}

// Admin holds the addresses for operators.
type Admin struct {
	Socket  string // unix socket, mode 0600
	Metrics string // host:port for Prometheus; if empty, metrics are only on the socket
	Listen  string // host:port for administration over the network; if empty, there is none

	Certificate string // PEM file that browsers are shown at Listen; if empty, the cluster signs one
	Key         string // PEM file with its key; if empty, that is in Certificate
}

// Log holds the settings of the log.
type Log struct {
	Level  slog.Level
	Format string // "text" or "json"
}

// Default returns the configuration of one node that stores everything under dir.
func Default(dir string) *Config {
	c := empty()
	c.Node.Dir = dir
	c.Admin.Socket = filepath.Join(dir, "admin.sock")
	c.complete()
	return c
}

// Load reads the file at path. If the file can be read but its contents are invalid, the error is
// an [Errors].
func Load(path string) (*Config, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, Errors{{File: path, Problem: "there is no such file",
			Advice: "write one with `petal config example > " + path + "`, or start without it: `petal serve --dir DIR`"}}
	}
	if err != nil {
		return nil, err
	}
	if info.Size() > maxFile {
		return nil, Errors{{File: path, Problem: fmt.Sprintf("%d bytes is too long for a configuration", info.Size()),
			Advice: "is this the right file?"}}
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, err := Text(data)
	if err != nil {
		return nil, Errors{{File: path, Problem: err.Error(), Advice: "`petal config example` prints a file to begin with"}}
	}
	if !strings.Contains(text, "\n") {
		text = strings.ReplaceAll(text, "\r", "\n")
	}
	return Parse(path, text)
}

// Parse is like Load, for a text in memory. name is used in errors.
func Parse(name, text string) (*Config, error) {
	var tree map[string]any
	if _, err := toml.Decode(text, &tree); err != nil {
		return nil, Errors{syntaxError(name, text, err)}
	}
	c := empty()
	c.Source = Source{name, keyLines(text)}
	r := reader{config: c, lines: c.Source.Lines}
	r.read(tree)
	if len(r.errs) == 0 {
		c.complete()
		r.crossCheck(c)
	}
	if len(r.errs) > 0 {
		for i := range r.errs {
			r.errs[i].File = name
		}
		return nil, r.errs.sorted()
	}
	return c, nil
}

// syntaxError converts the decoder's error to an Error.
func syntaxError(name, text string, err error) Error {
	e := Error{File: name, Problem: err.Error(), Advice: "strings need quotes; `petal config example` prints a whole file that is right"}
	var parse toml.ParseError
	if errors.As(err, &parse) {
		// If the error is a newline, the decoder counts it as a line of its own.
		e.Line, e.Problem = 1+strings.Count(text[:min(parse.Position.Start, len(text))], "\n"), parse.Message
		if e.Problem == "" {
			e.Problem = err.Error()
		}
		switch line := strings.Split(text, "\n")[e.Line-1]; {
		case strings.Contains(line, "\u00a0"):
			e.Advice = "this line has a no-break space, which looks like a space: type it again"
		case strings.ContainsAny(line, "\u201c\u201d\u201e\u2018\u2019"):
			e.Advice = `this line has curly quotes, which some editors make: write straight ones, "..."`
		case strings.Contains(e.Problem, "already been defined"):
			e.Advice = "it is further up in the file, too: keep one of the two, with what both say"
		case strings.HasPrefix(line, "```"):
			e.Advice = "remove the line: it is Markdown around the file"
		}
	}
	return e
}

func empty() *Config {
	return &Config{
		Node:    Node{Drain: DefaultDrainTimeout},
		Time:    Time{Scale: 1},
		Cluster: Cluster{CertificateLife: DefaultCertificateLife, ResyncRate: DefaultResyncRate, ColdAfter: DefaultColdAfter},
		ISCSI:   ISCSI{IQNBase: DefaultIQNBase, NopInterval: DefaultNopInterval, NopTimeout: DefaultNopTimeout, LoginTimeout: DefaultLoginTimeout},
		Notify:  Notify{Gather: DefaultGather, MailTLS: MailStartTLS},
		Log:     Log{Level: slog.LevelInfo, Format: "text"},
	}
}

// complete sets the defaults that depend on other values or on the machine.
func (c *Config) complete() {
	if c.Node.Name == "" {
		c.Node.Name = hostName()
	}
	if c.Node.Dir == "" {
		c.Node.Dir = DefaultDir
	}
	if c.Cluster.Witness {
		c.completeRest()
		return
	}
	if len(c.Bricks) == 0 {
		c.Bricks = []Brick{{Path: filepath.Join(c.Node.Dir, "brick")}}
	}
	for i := range c.Bricks {
		if c.Bricks[i].Journal == 0 {
			c.Bricks[i].Journal = DefaultJournal
		}
	}
	if len(c.Portals) == 0 {
		c.Portals = []Portal{{Listen: DefaultPortal}}
	}
	for i := range c.Portals {
		if c.Portals[i].Group == 0 {
			c.Portals[i].Group = DefaultPortalGroup
		}
	}
	c.completeRest()
}

func (c *Config) completeRest() {
	if c.Cache == 0 {
		c.Cache = DefaultCache()
	}
	if c.Admin.Socket == "" {
		c.Admin.Socket = DefaultSocket
	}
}

func hostName() string {
	name, err := os.Hostname()
	if err != nil || CheckNodeName(name) != nil {
		return "petal"
	}
	return name
}
