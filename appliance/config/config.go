// Package config reads petal.toml, the configuration file of a node. The file sets where the node stores its
// data, where it listens, and how much memory it may use.
//
// The package parses the file, fills in defaults and validates the values; it does not inspect drives or the
// network. Disks, targets, access lists and CHAP secrets are part of the cluster state, not of this file.
//
// Every problem is an [Error] that names the line, the key, the value and what to write instead. All problems
// in a file are reported together.
package config

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/BurntSushi/toml"
)

// Limits that Load enforces.
const (
	MinCache   = 64 << 20  // bytes
	MinJournal = 256 << 20 // bytes: four segments
	MaxJournal = 64 << 30
	MaxPortals = 16 // a host uses at most four portals for one disk
	MaxBricks  = 64
	MaxPeers   = 64
	// MaxPortalGroup is the highest portal group. The limit leaves room for the node ID in the 16-bit target
	// portal group tag, which is computed as (group-1)*4096 + node ID.
	MaxPortalGroup = 15
	maxFile        = 1 << 20 // size limit of petal.toml in bytes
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
	DefaultTrash        = 24 * time.Hour
	// DefaultCertificateLife must match the default in package pki.
	DefaultCertificateLife = 365 * 24 * time.Hour
	shortestCertificate    = 10 * time.Second
	longestCertificate     = 20 * 365 * 24 * time.Hour // the lifetime of the certificate authority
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

	// AcceptLoss lets a node start although its journal has lost acknowledged writes. It applies to one start
	// only (serve --accept-loss), so the file has no key for it.
	AcceptLoss bool
	// AcceptLossOf is like AcceptLoss, but applies only to the bricks with these paths.
	AcceptLossOf []string
}

// Source records the file that a configuration was read from.
type Source struct {
	File  string
	Lines map[string]int // line numbers by dotted key, such as "brick[1].path"
}

// Blame returns an Error about a key, with the key's line number if the file sets it.
func (s Source) Blame(key, value, problem, advice string) Error {
	e := Error{File: s.File, Line: s.Lines[key], Key: key, Problem: problem, Advice: advice}
	if value != "" {
		e.Value = strconv.Quote(value)
	}
	return e
}

// Node holds the settings of the node itself.
type Node struct {
	Name  string        // unique in the cluster
	Named bool          // Name was configured, not taken from the host name
	Dir   string        // directory for the node's own state; absolute
	Drain time.Duration // time that commands in flight get to complete when the node stops

	DrainFailing bool // the node moves the data off a failing drive by itself
}

// Cluster holds the settings of [cluster]. Without Listen the node runs as a single-node cluster.
type Cluster struct {
	Listen    string   // host:port for the other nodes; empty if there are none
	Advertise string   // host:port that the other nodes connect to; if empty, Listen
	Peers     []string // host:port of other nodes, tried in addition to the addresses in the cluster state
	Site      string   // copies of the same data are placed in different sites if possible
	Hosts     []string // names of the initiators located in Site; a name may end with *
	Plain     bool     // connect to the other nodes without TLS
	Witness   bool     // the node votes and stores no data

	CertificateLife time.Duration // the lifetime of certificates that this node signs
	ResyncRate      int64         // limit in bytes per second for copying data that the node has missed
	ColdAfter       time.Duration // how often the node erasure-codes the data that was written to parity disks
	InitialTrash    time.Duration // how long the trash keeps its entries until somebody sets it; 0 turns it off
}

// MakeWitness makes the node a witness, which only votes: it has no portals and no bricks.
func (c *Config) MakeWitness() { c.Cluster.Witness, c.Portals, c.Bricks = true, nil, nil }

// Address returns the address that other nodes connect to, or "" if there is none.
func (c Cluster) Address() string {
	if c.Advertise != "" {
		return c.Advertise
	}
	return c.Listen
}

// TimeNames lists the keys of the intervals in [time], in the order of Time.Intervals.
var TimeNames = [...]string{"lease", "renewal", "guard", "collect", "tick", "heartbeat", "election", "admission", "command", "complain", "barrier", "replace"}

// Time holds the intervals of the protocol between nodes. They must be the same on all nodes of a cluster.
type Time struct {
	Scale     float64                       // multiplies all intervals
	Intervals [len(TimeNames)]time.Duration // in the order of TimeNames; 0 means the default
}

// Brick is petal's directory on one drive.
type Brick struct {
	Path        string // absolute; nothing else may use it
	Journal     int64  // bytes
	Capacity    int64  // limit in bytes, including a journal in Path; 0 means the size of the file system
	JournalPath string // absolute; a directory on another device that holds the journal; empty for the brick's own
	Class       string // name of its class; if empty, the brick keeps the class that the cluster has recorded
}

// Portal is an address at which initiators log in.
type Portal struct {
	Listen    string // host:port; an empty host means every address
	Advertise string // host:port that discovery reports; if empty, the address that the initiator used
	Group     uint16 // 1 to MaxPortalGroup; the portals of a group form one SCSI port
}

// ISCSI holds the timers and names of the iSCSI target.
type ISCSI struct {
	IQNBase      string        // targets are named IQNBase:NAME unless specified otherwise
	NopInterval  time.Duration // idle time after which a session is pinged
	NopTimeout   time.Duration // time to answer a ping before the connection is closed
	LoginTimeout time.Duration // for the whole login phase
}

// Admin holds the addresses for administration and monitoring.
type Admin struct {
	Socket  string // unix socket, mode 0600
	Metrics string // host:port for Prometheus; if empty, metrics are only on the socket
	Listen  string // host:port for the API and the dashboard; if empty, they are disabled

	Certificate string // PEM file with the certificate for Listen; if empty, the cluster signs one
	Key         string // PEM file with the private key; if empty, the key is in Certificate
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
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, Errors{{File: path, Problem: "there is no such file",
			Advice: "create it with `petal node config example > " + path + "`, or start without it: `petal node serve --dir DIR`"}}
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxFile+1)) // a pipe or a device has no size to check first
	if err != nil {
		return nil, err
	}
	if len(data) > maxFile {
		return nil, Errors{{File: path, Problem: fmt.Sprintf("the file is too large for a configuration (more than %d bytes)", maxFile),
			Advice: "check that this is the right file"}}
	}
	text, err := Text(data)
	if err != nil {
		return nil, Errors{{File: path, Problem: err.Error(), Advice: "`petal node config example` prints a file to begin with"}}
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

func syntaxError(name, text string, err error) Error {
	e := Error{File: name, Problem: err.Error(), Advice: "strings need quotes; `petal node config example` prints a complete, valid file"}
	var parse toml.ParseError
	if errors.As(err, &parse) {
		// The decoder's line number is one too high if the error is at a newline, so count the lines here.
		at := min(max(parse.Position.Start, 0), len(text)) // it is -1 if the text begins with a control character
		e.Line, e.Problem = 1+strings.Count(text[:at], "\n"), parse.Message
		if e.Problem == "" {
			e.Problem = err.Error()
		}
		switch line := strings.Split(text, "\n")[e.Line-1]; {
		case strings.Contains(line, "\u00a0"):
			e.Advice = "this line contains a no-break space (U+00A0): type the line again with ordinary spaces"
		case strings.ContainsAny(line, "\u201c\u201d\u201e\u2018\u2019"):
			e.Advice = `this line has curly quotes, which some editors insert: use straight quotes, "..."`
		case strings.Contains(e.Problem, "already been defined"):
			e.Advice = "this key or table also appears earlier in the file: combine the settings and keep one of the two"
		case strings.HasPrefix(line, "```"):
			e.Advice = "remove this line; it is a Markdown code fence that was copied with the text"
		}
	}
	return e
}

func empty() *Config {
	return &Config{
		Node:    Node{Drain: DefaultDrainTimeout},
		Time:    Time{Scale: 1},
		Cluster: Cluster{CertificateLife: DefaultCertificateLife, ResyncRate: DefaultResyncRate, ColdAfter: DefaultColdAfter, InitialTrash: DefaultTrash},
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
