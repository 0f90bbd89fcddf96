// Package cli implements the petal command. Each file has one group of commands, or one large command, with its
// help texts and flags. tree.go has the top level, and renamed.go the former names.
//
//	argv --reorder--> urfave/cli --> run(call) --> exitCode(err)
//
// Results go to standard output and messages to standard error, so that a script can separate them. With --json,
// results have the types of package api, and an error is one line of JSON. Every error ends with a hint. The
// scripts in testdata specify the behavior of commands.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance"
	"petal/appliance/api"
	"petal/appliance/config"
	"petal/target/initiator/load"
)

// Main runs the command line of the process and returns its exit status.
func Main() int {
	return Run(os.Args, os.Stdin, os.Stdout, os.Stderr)
}

// Run runs the command line args, whose first word is the program's name, and
// returns the exit status. The first SIGINT or SIGTERM cancels the commands that wait.
func Run(args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return RunAt(nil, args, stdin, stdout, stderr)
}

// clientKey is the key under which a command's context holds the client that RunAt has received.
type clientKey struct{}

// RunAt is like Run, but the command talks to a node through the given client, unless that is nil.
func RunAt(node *api.Client, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	app := newApp(stdin, stdout, stderr)
	if n := len(args) - 1; n > 0 && args[n] == completionFlag {
		complete(stdout, app, args[:n], os.Getenv("PETAL_CURRENT"))
		return exitOK
	}
	sorted, err := reorder(app, args)
	if err == nil {
		err = app.RunContext(context.WithValue(context.Background(), clientKey{}, node), sorted)
	}
	report(stderr, err, wantsJSON(args))
	return exitCode(err)
}

// The exit statuses. exitHelp and manual/tail.8 list them for users.
const (
	exitOK          = 0
	exitFailed      = 1
	exitUsage       = 2
	exitConfig      = 3
	exitUnreachable = 4
	exitRefused     = 5
	exitDamage      = 6
	exitUnavailable = 7
)

const exitHelp = `Exit status:
  0  success
  1  failure
  2  invalid command line
  3  invalid configuration
  4  the node cannot be reached
  5  the request was refused: not found, already exists, in use, invalid, no space
     or not allowed; or bench found data on the disk
  6  damaged or wrong data was found (drive check, scrub, bench --verify), or a
     copy, a stream or a backup is complete but lacks data that was lost
  7  the node cannot do this now (no quorum); try again, or use another node
"petal demo --exec CMD" exits with the status of CMD.

With --json an error is one line of JSON on standard error, with the keys kind,
message, hint and exit_status.`

func exitCode(err error) int {
	var (
		usage  config.UsageError
		status statusError
		refuse *api.Error
		conf   config.Errors
		holds  load.HoldsDataError
	)
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &status):
		return int(status)
	case errors.As(err, &usage):
		return exitUsage
	case errors.As(err, &conf):
		return exitConfig
	case errors.Is(err, errDamage):
		return exitDamage
	case errors.As(err, &holds):
		return exitRefused
	case errors.As(err, &refuse):
		switch refuse.Kind {
		case api.Unreachable:
			return exitUnreachable
		case api.NotFound, api.Exists, api.InUse, api.Invalid, api.NoSpace, api.Unauthorized, api.Forbidden:
			return exitRefused
		case api.Unavailable:
			return exitUnavailable
		}
	}
	return exitFailed
}

// statusError is an exit status without a message, for a command that has already printed
// everything.
type statusError int

func (e statusError) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

// errDamage is wrapped by errors that report damaged data.
var errDamage = errors.New("damaged data")

// call is one run of a command.
type call struct {
	*cli.Context
	in       io.Reader
	out, err io.Writer
}

func (c *call) ctx() context.Context { return c.Context.Context }
func (c *call) arg(i int) string     { return c.Args().Get(i) }

// misuse returns the error for an invalid command line. It begins with the name of the command.
func (c *call) misuse(problem, hint string) error {
	return config.Usage(c.Command.HelpName+": "+problem, hint)
}

// untilSignal returns a context that ends at the first SIGINT or SIGTERM; a
// second one then has its default effect.
func (c *call) untilSignal() (context.Context, context.CancelFunc) {
	ctx, cancel := signal.NotifyContext(c.ctx(), syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(ctx, cancel)
	return ctx, cancel
}

// within is like untilSignal, but the context also ends when limit has passed.
func (c *call) within(limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := c.untilSignal()
	limited, stop := context.WithTimeout(ctx, limit)
	return limited, func() { stop(); cancel() }
}

// node returns a client for the node that --admin or --node names. The client prints the node's warnings, and
// warns if the node has no quorum.
func (c *call) node() *api.Client {
	client := c.client()
	client.OnStale = sync.OnceFunc(func() {
		c.sayCoded(noteNoQuorum, "petal: this node has no quorum, so its view of the cluster may be out of date; ask another node")
	})
	client.OnWarning = func(text string) { c.say("petal: %s", text) }
	return client
}

// spec describes a command: its help texts and its function.
type spec struct {
	name, usage string
	args        string // "NAME", "[FILE]", "URL..."; brackets mean optional, dots mean any number
	must        string // required flags, such as "--size SIZE"
	description string
	flags       []cli.Flag
	run         func(*call) error // nil for a group
	subs        []spec            // the everyday commands come first
	hidden      bool              // it was released, but another command now does its task
	secret      bool              // its standard output may contain a secret
}

var jsonFlag = &cli.BoolFlag{Name: "json", Usage: "print results and errors as JSON"}

// nodeFlags returns the given flags, followed by the flags of all commands that talk to a running node.
func nodeFlags(more ...cli.Flag) []cli.Flag {
	return append(more, remoteFlag, tokenFile, adminFlag, jsonFlag)
}

// build converts specs to commands of urfave/cli. Each command checks the number of its arguments against
// spec.args.
func build(specs ...spec) (all []*cli.Command) {
	for _, sp := range specs {
		all = append(all, &cli.Command{
			Name: sp.name, Usage: sp.usage, ArgsUsage: sp.args, Description: sp.description, Flags: ownFlags(sp.flags),
			Subcommands: build(sp.subs...), Hidden: sp.hidden, HideHelpCommand: true, OnUsageError: onUsageError,
			Action: func(ctx *cli.Context) error {
				if sp.run == nil {
					return config.Usage(ctx.Command.HelpName+" needs a subcommand", "one of: "+strings.Join(commandNames(ctx.Command), ", "))
				}
				if err := checkArgs(ctx, sp.args, sp.must); err != nil {
					return err
				}
				if sp.secret {
					if err := makePrivate(ctx.App.Writer); err != nil {
						return err
					}
				}
				return explainNotFound(ctx, sp.run(&call{ctx, ctx.App.Reader, ctx.App.Writer, ctx.App.ErrWriter}))
			},
		})
	}
	return all
}

// ownFlags returns flags for one run of a command, because a duration flag stores its value in itself. The help of the copies
// does not say that a switch is off unless it is given.
func ownFlags(shared []cli.Flag) (flags []cli.Flag) {
	for _, f := range shared {
		switch x := f.(type) {
		case *cli.BoolFlag:
			own := *x
			own.DisableDefaultText, f = x.DisableDefaultText || !x.Value, &own
		case *cli.GenericFlag:
			f = durationFlag(x.Name, x.Usage, time.Duration(*x.Value.(*durationValue)))
		}
		flags = append(flags, f)
	}
	return flags
}

func group(name, usage string, subs ...spec) spec { return spec{name: name, usage: usage, subs: subs} }

// describe returns a group with a description, which shows how to do its usual tasks.
func (sp spec) describe(text string) spec {
	sp.description = text
	return sp
}

func onUsageError(ctx *cli.Context, err error, _ bool) error {
	return config.Usage(err.Error(), helpHint(ctx.Command.HelpName))
}

func helpHint(command string) string { return fmt.Sprintf("see `%s --help`", command) }

func checkArgs(ctx *cli.Context, args, must string) error {
	words := strings.Fields(args)
	least, most := 0, len(words)
	for _, w := range words {
		if !strings.HasPrefix(w, "[") {
			least++
		}
		if strings.Contains(w, "...") {
			most = math.MaxInt
		}
	}
	n := ctx.NArg()
	usage := strings.Join(strings.Fields(ctx.Command.HelpName+" "+args+" "+must), " ")
	if n < least {
		return config.Usage(fmt.Sprintf("%s: %s is missing", ctx.Command.HelpName, words[n]), "usage: "+usage)
	}
	if n > most {
		hint := "usage: " + usage
		number := ctx.String("size")
		for _, word := range ctx.Args().Slice() {
			if _, err := config.ParseSize(number + word); err == nil && isNumber(number) && !isNumber(word) {
				hint = fmt.Sprintf("a size is one word: write %s%s without a space", number, word)
			}
			if isNumber(word) {
				number = word
			}
		}
		return config.Usage(fmt.Sprintf("%s: unexpected argument %q", ctx.Command.HelpName, ctx.Args().Get(most)), hint)
	}
	return nil
}

func isNumber(text string) bool { return text != "" && strings.Trim(text, "0123456789.") == "" }

// explainNotFound improves the hint of a NotFound error if an argument names the wrong kind of object.
func explainNotFound(ctx *cli.Context, err error) error {
	if !api.IsKind(err, api.NotFound) {
		return err
	}
	command, kinds := ctx.Command.HelpName, strings.Fields(ctx.Command.ArgsUsage)
	for i, word := range ctx.Args().Slice() {
		kind := kinds[min(i, len(kinds)-1)]
		wantsDisk := (strings.Contains(kind, "DISK") || strings.HasPrefix(command, "petal disk ") && i == 0) && !strings.Contains(kind, "@")
		_, name, _ := strings.Cut(word, "@")
		switch {
		case strings.Trim(kind, "[]") == "IQN" && !iscsiName.MatchString(word):
			return config.WithHint(err, "a target has a long name, such as iqn.2026-11.petal:data: `petal target list` shows them")
		case name == "" || !wantsDisk:
		default:
			return config.WithHint(err, "DISK@NAME is a snapshot, not a disk; `petal snapshot --help` lists the commands for snapshots")
		}
	}
	return err
}

func newApp(stdin io.Reader, stdout, stderr io.Writer) *cli.App {
	return &cli.App{
		Name: "petal", HelpName: "petal", Usage: "distributed iSCSI storage", Version: appliance.Version,
		CustomAppHelpTemplate: topHelp(), Reader: stdin, Writer: stdout, ErrWriter: stderr,
		HideHelpCommand: true, OnUsageError: onUsageError,
		ExitErrHandler: func(*cli.Context, error) {}, // Run reports the error, once
		Commands:       build(topCommands()...),
	}
}
