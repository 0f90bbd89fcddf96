package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/config"
)

// completionFlag is the flag that completion scripts append.
const completionFlag = "--generate-bash-completion"

// reorder moves flags in front of arguments. Otherwise package flag would stop at the first argument, and `disk
// create data --size 10G` would silently leave the size empty.
//
// It also refuses unknown commands and flags, and suggests the most similar name. An argument that begins with a
// dash is refused as a mistyped flag, unless it follows "--". A command's flag may precede the command, as in
// `petal --admin SOCKET status`. A request for help anywhere in the command line takes precedence over everything
// else.
func reorder(app *cli.App, argv []string) ([]string, error) {
	if len(argv) == 0 {
		return argv, nil
	}
	path, flags, args := []string{app.Name}, []string{}, []string{}
	known, commands, usage := appFlags(), app.Commands, ""
	words := argv[1:]
	for len(words) > 0 {
		word := words[0]
		words = words[1:]
		switch {
		case word == "--":
			args, words = append(args, words...), nil
		case strings.HasPrefix(word, "-") && word != "-":
			taken, err := takeFlag(strings.Join(path, " "), append(known, flagsOf(commands)...), word, words, usage)
			if err != nil {
				return nil, err
			}
			flags, words = append(append(flags, word), words[:taken]...), words[taken:]
		case len(commands) > 0 && word == "help": // petal help disk create, petal disk help create
			flags = append(flags, "--help")
		case len(commands) > 0 && len(args) == 0:
			i := slices.IndexFunc(commands, func(c *cli.Command) bool { return c.HasName(word) })
			if i < 0 {
				return nil, unknownCommand(app, path, commands, word)
			}
			path = append(path, word)
			known, commands, usage = append(known, commands[i].Flags...), commands[i].Subcommands, commands[i].ArgsUsage
		default:
			args = append(args, word)
		}
	}
	// Check the flags again, now that the command is known. A flag that preceded the command may belong to a
	// different command.
	for i := 0; i < len(flags); i++ {
		taken, err := takeFlag(strings.Join(path, " "), known, flags[i], flags[i+1:], usage)
		if err != nil {
			return nil, err
		}
		if slices.Contains(cli.HelpFlag.Names(), strings.TrimLeft(flags[i], "-")) {
			args = nil
		}
		i += taken
	}
	out := append(path, flags...)
	out[0] = argv[0]
	if len(args) > 0 {
		out = append(append(out, "--"), args...)
	}
	return out, nil
}

func flagsOf(commands []*cli.Command) (all []cli.Flag) {
	for _, c := range commands {
		all = append(append(all, c.Flags...), flagsOf(c.Subcommands)...)
	}
	return all
}

func appFlags() []cli.Flag {
	return []cli.Flag{cli.HelpFlag, cli.VersionFlag}
}

// takeFlag checks the flag in word, and returns how many of the next words are its value (0 or 1). The
// parameter usage names the command's arguments. The hint for an unknown flag includes it, in case the user
// has written an argument as a flag.
func takeFlag(command string, known []cli.Flag, word string, next []string, usage string) (int, error) {
	name, _, hasValue := strings.Cut(strings.TrimLeft(word, "-"), "=")
	var names []string
	for _, f := range known {
		names = append(names, f.Names()...)
		if !slices.Contains(f.Names(), name) {
			continue
		}
		if _, isBool := f.(*cli.BoolFlag); isBool || hasValue {
			return 0, nil
		}
		if len(next) == 0 {
			return 0, config.Usage(fmt.Sprintf("%s: flag %s needs a value", command, word), valueHint(word, f))
		}
		return 1, nil
	}
	hint := helpHint(command)
	if usage != "" {
		hint = fmt.Sprintf("usage: %s %s; %s", command, usage, hint)
	}
	if near := config.Nearest(name, names); near != "" {
		hint = fmt.Sprintf("did you mean --%s?", near)
	}
	return 0, config.Usage(fmt.Sprintf("%s: unknown flag %s", command, word), hint+" (an argument that begins with a dash goes after --)")
}

func valueHint(word string, f cli.Flag) string {
	return word + ": " + strings.ReplaceAll(f.(cli.DocGenerationFlag).GetUsage(), "`", "")
}

func unknownCommand(app *cli.App, path []string, commands []*cli.Command, word string) error {
	var names []string
	for _, c := range commands {
		names = append(names, c.Name)
	}
	hint := "one of: " + strings.Join(names, ", ")
	if same := commandsNamed(word, app.Name, app.Commands); len(same) > 0 && (len(path) == 1 || len(same) <= 3) {
		hint = "did you mean " + strings.Join(same, " or ") + "?"
	}
	near := config.Nearest(word, names)
	if i := slices.IndexFunc(names, func(n string) bool { return strings.HasPrefix(n, word) }); i >= 0 && len(word) > 1 && near == "" {
		near = names[i]
	}
	for _, same := range synonyms {
		if i := slices.IndexFunc(names, func(n string) bool { return slices.Contains(same, n) }); i >= 0 && slices.Contains(same, word) {
			near = names[i]
		}
	}
	if near != "" {
		hint = fmt.Sprintf("did you mean `%s %s`?", strings.Join(path, " "), near)
	}
	return config.Usage(fmt.Sprintf("%s: unknown command %q", strings.Join(path, " "), word), hint)
}

// commandsNamed returns all commands with the given name, in any group. They are suggested to a user who has
// omitted the group or used the wrong one.
func commandsNamed(name, path string, commands []*cli.Command) (found []string) {
	for _, c := range commands {
		here := path + " " + c.Name
		if c.Name == name {
			found = append(found, "`"+here+"`")
		}
		found = append(found, commandsNamed(name, here, c.Subcommands)...)
	}
	return found
}

// synonyms lists words that other programs use for the same action.
var synonyms = [][]string{{"delete", "remove", "rm", "del"}, {"list", "ls"}, {"create", "new", "add"},
	{"show", "info", "get"}, {"serve", "now", "start", "run"}}
