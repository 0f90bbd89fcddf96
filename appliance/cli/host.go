package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

var hostCommand = group("host", "register the machines that use disks, and connect them",
	hostAddCommand,
	spec{name: "list", usage: "list the hosts and the state of their paths", flags: nodeFlags(), run: listing(listHosts, showHosts)},
	spec{name: "show", usage: "show the disks and paths of a host, and what endangers them", args: "HOST", flags: nodeFlags(),
		run: func(c *call) error {
			h, err := c.node().Hosts().Show(c.ctx(), c.arg(0))
			return show(c, h, err, showHost)
		}},
	hostScriptCommand, hostSetCommand,
	spec{name: "remove", usage: "take all disks from a host, and forget it", args: "HOST",
		description: `The disks keep their data. A disk that no other host may use is no longer exported.`,
		flags:       nodeFlags(&cli.BoolFlag{Name: "force", Usage: "remove it even if it may have a disk mounted"}),
		run: func(c *call) error {
			return c.done("removed", c.arg(0), c.node().Hosts().Remove(c.ctx(), c.arg(0), c.Bool("force")))
		}},
	spec{name: "initiators", usage: "list the initiators that have recently tried to log in",
		description: `The list covers the last day at all nodes, and includes discovery and refused logins. A node
forgets its part when it restarts. An initiator chooses its own name, so check the address.`,
		flags: nodeFlags(), run: listing(listAttempts, showAttempts)},
	sessionCommand, groupCommand,
).describe(`To give a host a disk that only it can use, protected by CHAP:
    petal host add web --system linux --initiator iqn.1993-08.org.debian:01:web
    petal disk create data --size 100GiB --host web
    petal host script web
Then run the printed script on the host. To give it an existing disk:
    petal host set web --add-disk data`)

var hostSystems = []string{api.Linux, api.Windows, api.ESXi, api.Proxmox}

func listHosts(c *api.Client, ctx context.Context) ([]api.Host, error) { return c.Hosts().List(ctx) }

func listAttempts(c *api.Client, ctx context.Context) ([]api.LoginAttempt, error) {
	return c.Hosts().Attempts(ctx)
}

var hostAddCommand = spec{
	name: "add", usage: "add a host, with an access list and a CHAP secret for its disks", args: "HOST", must: "--system SYSTEM",
	description: `A host is one machine, or a cluster of machines with one initiator each. "petal host
initiators" lists the names that have recently tried to log in. Afterwards, "petal host
script" prints the commands to run on the host.

A disk that is open to all is closed to other initiators. One that other hosts can write to
needs --shared. The command can be repeated.`,
	flags: nodeFlags(
		&cli.StringFlag{Name: "system", Usage: "the host runs `SYSTEM`: linux, windows, esxi or proxmox"},
		&cli.StringSliceFlag{Name: "initiator", Usage: "the iSCSI `NAME` of each machine"},
		&cli.StringSliceFlag{Name: "disk", Usage: "give it `DISK`"},
		sharedFlag(),
		&cli.BoolFlag{Name: "force", Usage: "close an open disk even if other initiators use it"},
	),
	run: func(c *call) error {
		system, err := hostSystem(c)
		if err != nil {
			return err
		}
		h, err := c.node().Hosts().Add(c.ctx(),
			api.NewHost{Name: c.arg(0), System: system, Initiators: c.list("initiator"), Disks: c.list("disk"),
				Shared: c.Bool("shared"), Force: c.Bool("force")})
		return showChangedHost(c, h, err, true)
	},
}

func sharedFlag() cli.Flag {
	return &cli.BoolFlag{Name: "shared", Usage: "other hosts may use the disks at the same time"}
}

func hostSystem(c *call) (string, error) {
	system := strings.ToLower(c.String("system"))
	if !slices.Contains(hostSystems, system) {
		return "", c.misuse(fmt.Sprintf("--system is %q", c.String("system")), "use linux, windows, esxi or proxmox")
	}
	return system, nil
}

func showChangedHost(c *call, h api.Host, err error, needsScript bool) error {
	if err := show(c, h, err, showHost); err != nil {
		return err
	}
	if needsScript && !c.Bool("json") {
		c.say("`petal host script %s` prints the script to run on the host", h.Name)
	}
	return nil
}

var hostSetCommand = spec{
	name: "set", usage: "change the disks, initiators, system or secret of a host", args: "HOST",
	description: `The change takes effect completely or not at all. A disk that the host loses keeps its data.
After adding a disk or an initiator, run the host's script again.`,
	flags: nodeFlags(
		&cli.StringSliceFlag{Name: "add-disk", Usage: "give it `DISK`"},
		sharedFlag(),
		&cli.StringSliceFlag{Name: "remove-disk", Usage: "take `DISK` from it"},
		&cli.StringSliceFlag{Name: "add-initiator", Usage: "add the machine with the iSCSI `NAME`"},
		&cli.StringSliceFlag{Name: "remove-initiator", Usage: "remove the machine with the iSCSI `NAME`"},
		&cli.StringFlag{Name: "system", Usage: "the host runs `SYSTEM`: linux, windows, esxi or proxmox"},
		&cli.BoolFlag{Name: "renew-chap", Usage: "replace its CHAP secret"},
		&cli.BoolFlag{Name: "force", Usage: "make the change even if the host may still have the disk mounted"},
	),
	run: runHostSet,
}

func runHostSet(c *call) (err error) {
	change := api.HostChange{AddDisks: c.list("add-disk"), RemoveDisks: c.list("remove-disk"), AddInitiators: c.list("add-initiator"),
		RemoveInitiators: c.list("remove-initiator"), RenewCHAP: c.Bool("renew-chap"), Shared: c.Bool("shared"), Force: c.Bool("force")}
	if !slices.ContainsFunc([]string{"add-disk", "remove-disk", "add-initiator", "remove-initiator", "system", "renew-chap"}, c.IsSet) {
		return c.misuse("there is nothing to change", "`petal help host set` lists the options")
	}
	if c.IsSet("system") {
		if change.System, err = hostSystem(c); err != nil {
			return err
		}
	}
	h, err := c.node().Hosts().Change(c.ctx(), c.arg(0), change)
	return showChangedHost(c, h, err, len(change.AddDisks)+len(change.AddInitiators) > 0)
}

var hostScriptCommand = spec{
	name: "script", usage: "print the script that connects a host to its disks", args: "HOST", secret: true,
	description: `The script sets up multipath and timeouts, logs in to each portal, and names the devices. It
can be run again at any time. It contains the host's CHAP secret, so this command needs the
role operator or the host's own token, and is recorded in the audit log.

Petal chooses up to four portals for each disk, near the addresses at which it has seen the
host. If the nodes are in several networks, you can choose the portals with --portal.`,
	flags: nodeFlags(&cli.StringSliceFlag{Name: "portal", Usage: "use only the portals with `ADDRESS` or ADDRESS:PORT"}),
	run: func(c *call) error {
		s, err := c.node().Hosts().Script(c.ctx(), c.arg(0), config.Words(strings.Join(c.StringSlice("portal"), ","))...)
		if err := show(c, s, err, func(w io.Writer, s api.HostScript) { io.WriteString(w, s.Text) }); err != nil || c.Bool("json") {
			return err
		}
		c.say("save the script as %s on the host, and run: %s", s.FileName, s.Run)
		return nil
	},
}

func showHosts(w io.Writer, hosts []api.Host) {
	rows := make([][]string, len(hosts))
	for i, h := range hosts {
		var disks []string
		for _, d := range h.Disks {
			disks = append(disks, d.Disk)
		}
		rows[i] = []string{h.Name, h.System, h.State, fmt.Sprint(len(h.Initiators)), fmt.Sprint(len(h.Paths)), spaced(disks)}
	}
	columns(w, []string{"name", "system", "state", ">initiators", ">paths", "disks"}, rows)
}

func showHost(w io.Writer, h api.Host) {
	pairs := []string{"name", h.Name, "system", h.System, "state", h.State}
	for _, name := range h.Initiators {
		pairs = append(pairs, "initiator", hostNames([]string{name}))
	}
	for _, problem := range h.Problems {
		pairs = append(pairs, "warning", problem)
	}
	if len(h.MissingNodes) > 0 {
		pairs = append(pairs, "no path to", phrase.And(h.MissingNodes)+"; `petal host script "+h.Name+"` prints a script that adds paths")
	}
	facts(w, pairs...)
	var disks, paths [][]string
	for _, d := range h.Disks {
		disks = append(disks, []string{d.Disk, d.Target, fmt.Sprint(d.LUN), yesNo(d.CHAP), d.WWID})
	}
	for _, p := range h.Paths {
		paths = append(paths, []string{p.Target, p.Node, p.Portal, p.Remote, ago(p.Since), hostNames([]string{p.Initiator})})
	}
	if len(disks) > 0 {
		fmt.Fprintln(w)
		columns(w, []string{"disk", "target", ">lun", "chap", "wwid"}, disks)
	}
	if len(paths) > 0 {
		fmt.Fprintln(w)
		columns(w, []string{"path to", "node", "portal", "from", ">age", "initiator"}, paths)
	}
}

func showAttempts(w io.Writer, attempts []api.LoginAttempt) {
	rows := make([][]string, len(attempts))
	for i, x := range attempts {
		target := "(discovery)"
		if x.Target != "" {
			target = hostNames([]string{x.Target})
		}
		rows[i] = []string{hostNames([]string{x.Initiator}), x.Address, ago(x.Time), x.Node, target, yesNo(x.Refused), orDash(x.Host)}
	}
	columns(w, []string{"initiator", "address", ">age", "node", "target", "refused", "host"}, rows)
}
