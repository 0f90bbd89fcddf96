package cli

import (
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/attach"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

// thisMachine is the value of --host that stands for the machine on which the command runs.
const thisMachine = "localhost"

// hostFlag returns the flag of all commands that make or restore a disk.
func hostFlag() cli.Flag {
	return &cli.StringFlag{Name: "host", Usage: "give the disk to `HOST` alone, with CHAP; see \"petal host add\"; localhost is this Linux machine"}
}

// host returns the host that --host names, or "" without that flag. It may add this machine as a host.
func (c *call) host() (string, error) {
	name := c.String("host")
	if c.IsSet("host") && name == "" { // an unset variable in a script must not go unnoticed
		return "", c.misuse("--host is empty", "name a host, or leave the flag out")
	}
	if name != thisMachine {
		return name, nil
	}
	return c.localHost()
}

// localHost returns the host that has this machine's initiator name. If there is none, it adds one that is named after the machine,
// or that has the name to which the token is bound.
// A host that is named localhost has no precedence: many machines have that hostname, and each would give its disks to the first.
func (c *call) localHost() (string, error) {
	const instead = "add the machine with `petal host add`, and give its name to --host"
	initiator, err := attach.InitiatorName()
	if err != nil {
		return "", config.WithHint(err, "--host "+thisMachine+" needs the initiator name of this machine; for another machine, "+instead)
	}
	machine, err := os.Hostname()
	if err != nil {
		return "", config.WithHint(err, instead)
	}
	machine, _, _ = strings.Cut(strings.ToLower(machine), ".")
	all, err := c.node().Hosts().List(c.ctx())
	if err != nil {
		return "", err
	}
	var found []string
	for _, h := range all {
		if slices.Contains(h.Initiators, initiator) {
			found = append(found, h.Name)
		}
	}
	switch {
	case len(found) > 1:
		return "", c.misuse("this machine belongs to "+phrase.Named("host", found), "give one of these names to --host")
	case len(found) == 1:
		c.say("petal: this machine is host %s", found[0])
		return found[0], nil
	}
	st, err := c.node().Status(c.ctx())
	if err != nil {
		return "", err
	}
	if st.Access != nil && st.Access.Host != "" {
		machine = st.Access.Host
	}
	h, err := c.node().Hosts().Add(c.ctx(), api.NewHost{Name: machine, System: api.Linux, Initiators: []string{initiator}})
	if api.IsKind(err, api.Exists) || api.IsKind(err, api.Invalid) {
		return "", config.WithHint(err, instead)
	} else if err == nil {
		c.say("petal: added this machine as host %s, with the initiator name %s", h.Name, initiator)
	}
	return h.Name, err
}

// sayHowToConnect names the command that makes a new disk appear on the host that --host has named.
func (c *call) sayHowToConnect(host string, disks ...string) {
	switch {
	case host == "" || c.Bool("json"):
	case c.String("host") == thisMachine:
		c.say("`petal attach %s` connects this machine", strings.Join(disks, " "))
	default:
		c.say("`petal host script %s` prints the script that connects the host; on Linux, `petal attach %s` does that too", host, strings.Join(disks, " "))
	}
}

// sayHowToReach is sayHowToConnect for a disk that is not exported unless it has a host.
func (c *call) sayHowToReach(host, disk string) {
	if c.sayHowToConnect(host, disk); host == "" && !c.Bool("json") {
		c.say("disk %s is not exported; `petal host set HOST --add-disk %[1]s` gives it to a host, with CHAP", disk)
	}
}
