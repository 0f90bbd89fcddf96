package cli

import (
	"cmp"
	"io"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"petal/appliance/config"
	"petal/appliance/offline"
	"petal/appliance/setup"
)

var configCommand = group("config", "check or change petal.toml, or print an example", configCheckCommand, configPeersCommand, configExampleCommand)

var configCheckCommand = spec{
	name: "check", usage: "check a petal.toml and report its errors", args: "[FILE]",
	description: `The default FILE is ` + config.DefaultFile + `.

The command checks the file and the directories, certificates and passwords that it
names. Under systemd it also checks that the service can access them. It changes
nothing. With --json it prints every key with its effective value.`,
	flags: []cli.Flag{&cli.StringFlag{Name: "config", Usage: "`FILE` to check, as an alternative to the argument"}, jsonFlag},
	run: func(c *call) error {
		file := cmp.Or(c.arg(0), c.String("config"), config.DefaultFile)
		if c.String("config") != "" && c.Args().Present() {
			return c.misuse("the file is given twice, as FILE and with --config", "give one of them")
		}
		conf, err := config.Load(file)
		if err != nil {
			return err
		}
		if err := offline.CheckConfig(conf, file); err != nil {
			return err
		}
		hidden, err := setup.Local().CheckService(c.ctx(), conf, file)
		if err != nil {
			return err
		}
		warnings, err := offline.CheckMachine(conf)
		for _, d := range append(hidden, warnings...) {
			c.say("petal: %v\nhint: %s", d, d.Advice)
		}
		if err != nil {
			return err
		}
		if note := offline.TimeoutNote(conf.Time); note != "" {
			c.say("petal: %s: %s", file, note)
		}
		return c.line(conf, nil, "%s: ok", file)
	},
}

var configPeersCommand = spec{
	name: "peers", usage: "give this node the new addresses of other nodes", args: "ADDRESS...",
	description: `Nodes normally learn each other's new addresses by themselves. If so many addresses have
changed that the nodes cannot form a quorum, use this command on each node that has moved.
It sets cluster.peers in the node's petal.toml. Each ADDRESS is the
cluster.listen of another node, such as 192.0.2.12:3259. Restart the node afterwards.`,
	flags: []cli.Flag{&cli.StringFlag{Name: "config", Usage: "the node's petal.toml `FILE`", DefaultText: config.DefaultFile}, jsonFlag},
	run: func(c *call) error {
		name, err := filepath.EvalSymlinks(cmp.Or(c.String("config"), config.DefaultFile))
		if err != nil {
			return config.WithHint(err, "name the node's petal.toml with --config")
		}
		text, err := os.ReadFile(name)
		if err != nil {
			return config.WithHint(err, "run the command as root")
		}
		next, err := config.SetPeers(name, string(text), config.Words(c.Args().Slice()...))
		if err != nil {
			return err
		}
		if err := (&configFile{name: name}).write(next); err != nil {
			return config.WithHint(err, "run the command as root")
		}
		return c.line(map[string]string{"changed": name}, nil, "%s: cluster.peers takes effect when the node is restarted", name)
	},
}

var configExampleCommand = spec{
	name: "example", usage: "print a petal.toml with every key explained",
	flags: []cli.Flag{jsonFlag},
	run: func(c *call) error {
		return c.result(map[string]string{"toml": config.Example}, func(w io.Writer) { io.WriteString(w, config.Example) })
	},
}
