package cli

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"petal/appliance/config"
	"petal/appliance/offline"
)

func (s streams) config() *cli.Command {
	return group("config", "check petal.toml, or print an example", s.configCheck(), s.configExample())
}

func (s streams) configCheck() *cli.Command {
	return s.command(spec{
		name: "check", usage: "check a petal.toml and report its errors", args: "[FILE]",
		description: "FILE is " + config.DefaultFile + " unless given. The command checks the file, and the directories, certificates and passwords that it names, and changes nothing.\nUnder systemd it also checks that the service can reach them. With --json it prints every key with the value that applies.",
		flags:       []cli.Flag{&cli.StringFlag{Name: "config", Usage: "the same as the argument `FILE`, as with petal serve"}, jsonFlag},
		run: func(c *call) error {
			file := or(c.Args().First(), or(c.String("config"), config.DefaultFile))
			if c.String("config") != "" && c.Args().Present() {
				return usageError{"petal config check: FILE and --config are the same", "give one of them"}
			}
			conf, err := config.Load(file)
			if err != nil {
				return err
			}
			if err := offline.CheckConfig(conf, file); err != nil {
				return err
			}
			hidden, err := checkService(c.Context.Context, &machine{run: runProgram}, conf, file)
			if err != nil {
				return err
			}
			doubts, err := offline.CheckMachine(conf)
			for _, d := range append(hidden, doubts...) {
				c.say("petal: %v\nhint: %s", d, d.Advice)
			}
			if err != nil {
				return err
			}
			if note := offline.TimeoutNote(conf.Time); note != "" {
				c.say("petal: %s: %s", file, note)
			}
			return c.result(conf, func(w io.Writer) { fmt.Fprintf(w, "%s: ok\n", file) })
		},
	})
}

func (s streams) configExample() *cli.Command {
	return s.command(spec{
		name: "example", usage: "print a petal.toml with every key explained",
		flags: []cli.Flag{jsonFlag},
		run: func(c *call) error {
			return c.result(map[string]string{"toml": config.Example}, func(w io.Writer) { io.WriteString(w, config.Example) })
		},
	})
}
