// Package setup turns a machine into a node, and undoes that.
//
// It inspects the machine, completes the Options, plans a list of steps, and applies them. Each step runs one
// program or writes one file, and may be repeated, so an interrupted setup continues when it is run again. Planning changes
// nothing, so tests cover it without root.
//
// It also encrypts, unlocks and erases drives; docs/internals/encryption.md has the design.
//
// The questions that setup asks the user are in this package, because they depend on the drives and addresses
// that it finds. Package cli provides the flags and the terminal.
package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

// Defaults for the Options.
const (
	ISCSIPort    = "3260"
	PeerPort     = "3259"
	DefaultBrick = config.DefaultDir + "/brick"
)

// serveTimeout is how long the node may take to start.
const serveTimeout = 2 * time.Minute

// Dialog connects a setup to its user.
type Dialog struct {
	Ask      Asker             // nil if no questions may be asked
	Defaults bool              // without Ask: use defaults instead of refusing incomplete Options
	Progress func(step string) // called before each step
}

// Result describes the node after a setup.
type Result struct {
	Node    string         `json:"node"`
	Config  string         `json:"config"`
	Hosts   []string       `json:"hosts"`
	Nodes   string         `json:"nodes,omitempty"`
	Admin   string         `json:"dashboard,omitempty"`
	Bricks  []string       `json:"bricks"`
	Done    []string       `json:"done"`
	Serving bool           `json:"serving"`
	Start   string         `json:"start,omitempty"` // command that starts the node, if setup cannot start it
	Token   *api.Token     `json:"token,omitempty"` // join token for one further node
	Link    *api.LoginLink `json:"link,omitempty"`  // logs in to the dashboard once
	Next    string         `json:"next,omitempty"`  // command to run on the next machine

	members  []api.Node
	onSystem []string // bricks on the system drive
	empty    []string // unused drives
	unused   []string // see api.Status.UnusedBricks
	clear    []string // bricks of an encrypted node whose drives petal has not encrypted
	classes  []string // a sentence for each brick that setup has given a class
	onlyKey  bool     // setup has changed nothing but the node's key
	hasDisks bool     // the cluster is already in use
}

// Setup makes the machine the node that o describes, and waits until the node serves. It needs root.
// A dry run returns no Result.
func (m *Machine) Setup(ctx context.Context, o *Options, dialog Dialog) (*Result, error) {
	unlock, err := m.lockMachine()
	if err != nil {
		return nil, err
	}
	defer unlock()
	f, err := m.inspect(ctx, o)
	if err != nil {
		return nil, err
	}
	plan, onlyKey := planEncrypt, o.onlyEncrypts(f)
	if !onlyKey {
		plan = planSetup
		if err := o.complete(f, dialog); err != nil {
			return nil, err
		}
	}
	steps, err := m.confirmedPlan(ctx, o, plan, dialog.Ask)
	if err != nil {
		return nil, err
	}
	if err := m.apply(ctx, steps, dialog.Progress); err != nil || m.DryRun {
		return nil, err
	}
	r, err := m.result(ctx, onlyKey, o.Replace != "")
	if err != nil {
		return nil, err
	}
	if r.Done = descriptions(steps); r.Serving && !onlyKey {
		if err := r.classify(ctx, dialog.Ask); err != nil {
			return nil, err
		}
	}
	if devices, err := m.devices(ctx); err == nil { // needed only for a hint
		r.empty = emptyDrives(devices)
	}
	return r, nil
}

// complete fills in the options that the user has not specified, and checks them.
func (o *Options) complete(f *facts, dialog Dialog) (err error) {
	o.adopt(f)
	o.recall(f)
	if dialog.Ask != nil {
		err = o.interview(f, dialog.Ask)
	} else {
		err = o.assume(f, dialog.Defaults)
	}
	if err != nil {
		return err
	}
	return o.Check()
}

// confirmedPlan returns the steps, after the user has confirmed them if ask is not nil. It inspects
// the machine again after the answer, because a drive may have come into use in the meantime.
func (m *Machine) confirmedPlan(ctx context.Context, o *Options, planner func(*facts, *Options) ([]step, error), ask Asker) ([]step, error) {
	plan := func() ([]step, error) {
		f, err := m.inspect(ctx, o)
		if err != nil {
			return nil, err
		}
		return planner(f, o)
	}
	steps, err := plan()
	if err != nil || ask == nil || m.DryRun {
		return steps, err
	}
	shown, answers := descriptions(steps), []string{"yes", "no"}
	if slices.ContainsFunc(steps, func(s step) bool { return s.erases }) {
		slices.Reverse(answers) // the first answer is the default
	}
	answer, err := choose(ask, "This will\n  "+strings.Join(shown, "\n  ")+"\nContinue?", answers...)
	if err != nil {
		return nil, err
	}
	if answer == "no" {
		return nil, config.WithHint(errors.New("nothing was changed"), "`petal setup --help` lists the options")
	}
	if steps, err = plan(); err == nil && !slices.Equal(shown, descriptions(steps)) {
		err = config.WithHint(errors.New("the machine has changed since the plan was shown"), "run `petal setup` again")
	}
	return steps, err
}

func descriptions(steps []step) []string {
	out := []string{}
	for _, s := range steps {
		if s.description != "" {
			out = append(out, s.description)
		}
	}
	return out
}

// result waits until the node serves, and creates a join token for the next node. Without systemd
// it does not wait for a stopped node, because the user has to start it. If setup has changed only the node's
// key, or has replaced a node, it creates no token.
func (m *Machine) result(ctx context.Context, onlyKey, replaced bool) (*Result, error) {
	conf, err := config.Load(config.DefaultFile)
	if err != nil {
		return nil, err
	}
	r := &Result{Node: conf.Node.Name, Config: config.DefaultFile, Nodes: conf.Cluster.Listen, Admin: conf.Admin.Listen, onlyKey: onlyKey}
	table, err := m.readFile(fstab)
	if err != nil {
		return nil, err
	}
	for _, b := range conf.Bricks {
		if m.exists(keyFile) && !slices.ContainsFunc(encryptedMounts(table), func(e mountEntry) bool { return e.place == b.Path }) {
			r.clear = append(r.clear, b.Path)
		}
		r.Bricks = append(r.Bricks, b.Path)
		if m.onSystemDisk(b.Path) {
			r.onSystem = append(r.onSystem, b.Path)
		}
	}
	for _, p := range conf.Portals {
		r.Hosts = append(r.Hosts, p.Listen)
	}
	node := api.NewClient(conf.Admin.Socket)
	if _, err := node.Status(ctx); err != nil && !m.exists("/run/systemd/system") {
		r.Start = "runuser -u petal -- petal node serve"
		return r, nil
	}
	ctx, cancel := context.WithTimeout(ctx, serveTimeout)
	defer cancel()
	if err := awaitServing(ctx, node); err != nil {
		return nil, err
	}
	st, err := node.Status(ctx)
	if err != nil {
		return nil, err
	}
	r.Serving, r.hasDisks, r.unused = true, st.Disks > 0, st.UnusedBricks
	r.Bricks = slices.DeleteFunc(r.Bricks, func(path string) bool { return slices.Contains(r.unused, path) })
	r.onSystem = slices.DeleteFunc(r.onSystem, func(path string) bool { return slices.Contains(r.unused, path) })
	if r.Admin != "" && !onlyKey {
		// The node is set up even if there is no link, as while another node runs petal 0.2. Print says how to get one.
		if link, err := node.Users().Link(ctx); err == nil {
			r.Link = &link
		}
	}
	if r.Nodes == "" || onlyKey || replaced {
		return r, nil
	}
	if r.members, err = node.Nodes(ctx); err != nil {
		return nil, err
	}
	token, err := node.CreateToken(ctx, api.NewToken{})
	if err != nil {
		return nil, err
	}
	r.Token, r.Next = &token, "petal setup --token -"
	return r, nil
}

// Print writes a summary and the next steps for the user.
func (r *Result) Print(w io.Writer) {
	if len(r.clear) > 0 {
		fmt.Fprintf(w, "\nPetal has NOT encrypted the data in %s.\n`petal drive replace PATH --drive DRIVE` moves a brick to an encrypted drive.\n",
			strings.Join(r.clear, ", "))
	}
	if r.onlyKey {
		fmt.Fprintf(w, "\n%s is running. Its own keys are encrypted, and so is every drive that you add.\n", r.Node)
		return
	}
	fmt.Fprintf(w, "\nThe data is in %s.\n", describeBricks(r.Bricks, r.onSystem))
	for _, path := range r.unused {
		fmt.Fprintf(w, "%s is NOT used, because it may be a drive that was removed. `petal drive add %s` adds it.\n", path, phrase.ShellWord(path))
	}
	if len(r.classes) > 0 {
		fmt.Fprintf(w, "%s. `petal drive set` changes a class.\n", phrase.And(r.classes))
	}
	if len(r.onSystem) > 0 && len(r.empty) > 0 {
		fmt.Fprintf(w, "These drives are empty and not used: %s. `petal setup --drive PATH` adds one.\n", strings.Join(r.empty, ", "))
	}
	if len(r.onSystem) > 0 && len(r.Bricks) > len(r.onSystem) {
		fmt.Fprintf(w, "`petal drive drain %s %s` moves the data off the system drive.\n", r.Node, phrase.ShellWord(r.onSystem[0]))
	}
	if !r.Serving {
		fmt.Fprintf(w, "\n%s is ready. This machine has no systemd, so start the node yourself:\n\n    %s\n\n", r.Node, r.Start)
		fmt.Fprintln(w, "Then run `petal setup --yes` to see the next steps.")
		return
	}
	fmt.Fprintf(w, "\n%s is running.\n", r.Node)
	create := "Create"
	if r.Token != nil {
		fmt.Fprintf(w, "\nOne more machine can join until %s. There, run\n\n    %s\n\nand enter this token when it asks:\n\n    %s\n\n"+
			"That setup then prints a token for the next machine, and so does `petal cluster token`.\n",
			r.Token.Expires.Local().Format(time.TimeOnly), r.Next, r.Token.Token)
		if withData := slices.DeleteFunc(slices.Clone(r.members), func(n api.Node) bool { return n.Kind == "witness" }); len(withData) < 2 {
			create = "Once there are two nodes, new disks are mirrored. Then create"
		}
	}
	dashboard := "You can also do that in the dashboard"
	if r.hasDisks {
		dashboard = "You can follow the node in the dashboard"
		fmt.Fprintf(w, "\nThe node copies any data that it lacks while hosts keep working. `petal status` shows the progress.\n"+
			"Hosts reach it at %s. If that address is new, run the script of each host again\n"+
			"(`petal host script NAME`, or the host's page in the dashboard), or repeat `petal attach`.\n", phrase.And(r.Hosts))
	} else {
		fmt.Fprintf(w, `
%s the first disk, for a host that logs in with CHAP:

    petal host add host1 --system linux --initiator IQN
    petal disk create data --size 1TiB --host host1
    petal host script host1                 # prints the script to run on the host
`, create)
	}
	switch {
	case r.Link != nil:
		fmt.Fprintf(w, "\n%s. This link logs in once, until %s; `petal auth user link` prints a new one:\n\n    %s\n",
			dashboard, r.Link.Expires.Local().Format(time.TimeOnly), r.Link.URL)
	case r.Admin != "":
		fmt.Fprintf(w, "\n%s at https://%s/. `petal auth user link` prints a link that logs in.\n", dashboard, r.Admin)
	}
}
