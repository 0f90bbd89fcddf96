package setup

import (
	"cmp"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"petal/appliance/api"
	"petal/appliance/config"
)

// Options describe the node to set up. An empty field has not been specified.
type Options struct {
	Role  string   // RoleNew, RoleJoin or RoleSingle
	Token string   // join token
	Name  string   // of the node
	Hosts []string // ADDRESS:PORT of the portals
	Nodes string   // ADDRESS:PORT for other nodes; a single node has none
	Admin string   // ADDRESS:PORT of the dashboard and the API
	Disks []string // paths or serial numbers of drives for the data
	Erase []string // those of the drives whose contents the user has agreed to destroy
	Dir   string   // directory for the data, instead of drives
	Class string   // of the new bricks; if empty, setup proposes one for each
	Encryption

	ReplaceConfig bool   // replace a petal.toml that was edited by hand
	Replace       string // name of the dead node whose place the machine takes
	AcceptLoss    bool   // with Replace: give up data that only missing bricks have

	keep  bool     // the user has named an existing brick as a place for data
	peers []string // cluster.peers of the existing petal.toml
}

// The roles of a node.
const (
	RoleNew    = "new"    // the first node of a new cluster
	RoleJoin   = "join"   // a further node of an existing cluster
	RoleSingle = "single" // a standalone node
)

// Asker asks the user a question. It returns fallback if the answer is empty.
type Asker func(question, fallback string) (string, error)

// ask asks for the role and the addresses, unless flags or an earlier setup have provided them. If the argument place
// is true, it also asks where to store the data.
func (o *Options) ask(f *facts, ask Asker, place bool) (err error) {
	if o.Role == "" && !f.member {
		if o.Role, err = choose(ask, "Start a new cluster, join an existing one, or run as a single node?",
			RoleNew, RoleJoin, RoleSingle); err != nil {
			return err
		}
	}
	if o.Role == RoleJoin && o.Token == "" && !f.member {
		if o.Token, err = ask("Join token (create one with `petal cluster token` on a node of the cluster)", ""); err != nil {
			return err
		}
	}
	if place {
		if err := o.askPlace(f, ask); err != nil {
			return err
		}
	}
	if err := o.askErase(f, ask); err != nil {
		return err
	}
	address := f.defaultAddress()
	if len(o.Hosts) == 0 {
		host, err := ask("Address that hosts use", address)
		if err != nil {
			return err
		}
		o.Hosts = []string{api.WithPort(host, ISCSIPort)}
	}
	if o.Nodes == "" && o.Role != RoleSingle {
		host, err := ask("Address that the other nodes use", address)
		if err != nil {
			return err
		}
		o.Nodes = api.WithPort(host, PeerPort)
	}
	return nil
}

// interview completes the options interactively. It asks where to store the data even if the node already has bricks,
// unless a flag has named drives or a directory. Unlike the method assume, it also offers to enable the dashboard.
func (o *Options) interview(f *facts, ask Asker) error {
	if err := o.ask(f, ask, len(o.Disks) == 0 && o.Dir == ""); err != nil || o.Admin != "" {
		return err
	}
	host, _, _ := net.SplitHostPort(o.Hosts[0]) // Check refuses an invalid address later
	fallback := host
	if conf, err := config.Parse(config.DefaultFile, f.config); err == nil && !shipped(conf) {
		fallback = cmp.Or(conf.Admin.Listen, "none") // the default leaves a configured node unchanged
	}
	answer, err := ask("Address of the dashboard (visitors must log in), or none", fallback)
	switch strings.ToLower(answer) {
	case "none", "no", "n":
	case "yes", "y":
		o.Admin = net.JoinHostPort(host, api.DefaultPort)
	default:
		o.Admin = api.WithPort(answer, api.DefaultPort)
	}
	return err
}

// askPlace lists the drives and asks which of them should store the data. The default is all empty drives for a
// new node, and no change for a node that is in use.
func (o *Options) askPlace(f *facts, ask Asker) error {
	fallback, question := emptyDrives(f.devices), "Drives for the data, or a directory"
	var present []string
	for _, b := range f.bricks {
		present = append(present, b.Path)
	}
	switch {
	case f.unused:
		question = "The service has created an empty node in " + describeBricks(present,
			f.onSystem) + ". If you name other drives or another directory, that node is discarded.\n" + question
	case len(present) > 0:
		fallback = present
		question = "The data is in " + describeBricks(present, f.onSystem) + ", and stays there.\nFurther drives for the data, or a directory"
	}
	for _, d := range f.devices {
		if d.Type == "disk" && d.bytes() > 0 {
			question += fmt.Sprintf("\n  %s: %s", &d, cmp.Or(d.user(), d.contents(), "empty"))
		}
	}
	answer, err := ask(question+"\n", cmp.Or(strings.Join(fallback, " "), DefaultBrick))
	if err != nil {
		return err
	}
	if len(present) > 0 && answer == strings.Join(present, " ") { // a path may contain spaces
		o.keep = true
		return nil
	}
	for _, word := range config.Words(answer) {
		_, err := findDevice(f.devices, RealPath(word))
		switch dir := filepath.Clean(word); {
		case f.hasBrick(dir):
			o.keep = true
		case err == nil || !filepath.IsAbs(word) || strings.HasPrefix(word, "/dev/"):
			o.Disks = append(o.Disks, RealPath(word))
		case o.Dir != "":
			return config.Usage("petal setup: more than one directory was named", "name one directory; `petal drive add` can add more later")
		default:
			o.Dir = dir
		}
	}
	return o.Check()
}

// askErase asks, for each chosen drive that may hold data, whether to destroy that data. Planning refuses the drive otherwise.
func (o *Options) askErase(f *facts, ask Asker) error {
	for _, name := range o.Disks {
		d, err := findDevice(f.devices, name)
		if err != nil || !d.needsErasing() || d.among(o.Erase) {
			continue
		}
		answer, err := ask(fmt.Sprintf("%s contains %s.\nType erase to destroy everything on it", d, d.contents()), "")
		if err != nil || answer != "erase" {
			return err
		}
		o.Erase = append(o.Erase, name)
	}
	return nil
}

// describeBricks lists the directories of bricks, and marks those on the system drive.
func describeBricks(paths, onSystem []string) string {
	words := slices.Clone(paths)
	for i, path := range paths {
		if slices.Contains(onSystem, path) {
			words[i] += " (on the system drive)"
		}
	}
	return strings.Join(words, ", ")
}

// choose repeats a question until the answer is one of the words or a prefix of one. The first word is the
// default.
func choose(ask Asker, question string, words ...string) (string, error) {
	for {
		answer, err := ask(fmt.Sprintf("%s (%s)", question, strings.Join(words, ", ")), words[0])
		if err != nil {
			return "", err
		}
		at := slices.IndexFunc(words, func(x string) bool { return answer != "" && strings.HasPrefix(x, strings.ToLower(answer)) })
		if at >= 0 {
			return words[at], nil
		}
	}
}

// assume completes the options without asking. If the argument yes is true, missing options get their defaults.
// Otherwise a missing option causes an error that names its flag. There is never a default for where to store the
// data.
func (o *Options) assume(f *facts, yes bool) error {
	missing := func(flag, hint string) error {
		return config.Usage("petal setup: "+flag+" is missing", hint)
	}
	if len(o.Disks)+len(f.bricks) == 0 && o.Dir == "" {
		return missing("--drive or --dir",
			"name the drives for the data, or a directory: "+strings.Join(append(emptyDrives(f.devices), "--dir "+DefaultBrick), ", "))
	}
	if o.Role == "" && !f.member && !yes {
		return missing("--listen, --token or --single",
			"use --listen for a new cluster, --token to join one, or --single for a standalone node; --yes starts a new cluster")
	}
	address := f.defaultAddress()
	if !yes && len(o.Hosts) == 0 {
		return missing("--portal", "give the address that hosts use; the default with --yes is "+address)
	}
	if !yes && o.Nodes == "" && o.Role != RoleSingle {
		return missing("--listen", "give the address that the other nodes use; the default with --yes is "+address)
	}
	return o.ask(f, func(_, fallback string) (string, error) { return fallback, nil }, false)
}

// Check returns a usage error if the options are invalid.
func (o *Options) Check() error {
	bad := func(flag, value string, err error) error {
		return config.Usage(fmt.Sprintf("petal setup: %s %s: %v", flag, value, err), "see `petal setup --help`")
	}
	if o.Dir != "" && len(o.Disks) > 0 {
		return config.Usage("petal setup: --dir contradicts --drive", "choose drives or a directory; `petal drive add` can add more of either later")
	}
	if o.Dir != "" && o.Source != "" {
		return config.Usage("petal setup: --encrypt needs drives, because it cannot encrypt a directory",
			"use --drive; if the directory is already on an encrypted drive, leave --encrypt out, and run `petal setup --encrypt SOURCE` afterwards")
	}
	for _, h := range o.Hosts {
		if err := config.CheckPortal(h); err != nil {
			return bad("--portal", h, err)
		}
	}
	if o.Nodes != "" {
		if err := config.CheckAddress(o.Nodes); err != nil {
			return bad("--listen", o.Nodes, err)
		}
	}
	if o.Admin != "" {
		if err := config.CheckPortal(o.Admin); err != nil {
			return bad("--dashboard", o.Admin, err)
		}
	}
	if o.AcceptLoss && o.Replace == "" {
		return config.Usage("petal setup: --accept-loss needs --replace", "leave it out")
	}
	if o.Replace != "" {
		if err := config.CheckNodeName(o.Replace); err != nil {
			return bad("--replace", o.Replace, err)
		}
	}
	if o.Name != "" {
		if err := config.CheckNodeName(o.Name); err != nil {
			return bad("--name", o.Name, err)
		}
	}
	return nil
}
