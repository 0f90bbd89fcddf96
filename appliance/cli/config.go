package cli

import (
	"cmp"
	"io"

	"github.com/urfave/cli/v2"

	"petal/appliance/config"
	"petal/appliance/offline"
	"petal/appliance/setup"
)

var configCommand = group("config", "check petal.toml, or print an example", configCheckCommand, configExampleCommand)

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
			return c.misuse("FILE and --config are the same", "give one of them")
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

var configExampleCommand = spec{
	name: "example", usage: "print a petal.toml with every key explained",
	flags: []cli.Flag{jsonFlag},
	run: func(c *call) error {
		return c.result(map[string]string{"toml": config.Example}, func(w io.Writer) { io.WriteString(w, config.Example) })
	},
}
