package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"petal/appliance/config"
	"petal/appliance/setup"
)

var (
	encryptFlag     = &cli.StringFlag{Name: "encrypt", Usage: "encrypt with a key from `SOURCE`: tpm, tang=URL, file=PATH or command=PROGRAM"}
	recoveryKeyFlag = &cli.StringFlag{Name: "recovery-key", Usage: "use the recovery key in `FILE` if the source of the key is lost; - reads standard input"}
	dryRunFlag      = &cli.BoolFlag{Name: "dry-run", Usage: "only show the steps, and change nothing"}
)

// keySource returns the value of --encrypt. An empty value is an error, so that a script with an unset variable does not
// create a drive that is not encrypted. If there is a source, keySource makes standard error private, which may show a recovery key.
func keySource(c *call) (setup.KeySource, error) {
	if !c.IsSet("encrypt") {
		return "", nil
	}
	if err := makePrivate(c.err); err != nil {
		return "", err
	}
	return setup.ParseKeySource(c.String("encrypt"))
}

// recoveryKey reads the key that --recovery-key names, if any.
func recoveryKey(c *call) (setup.NodeKey, error) {
	if !c.IsSet("recovery-key") {
		return "", nil
	}
	if _, err := setup.ParseRecoveryKey(c.String("recovery-key")); err == nil {
		return "", c.misuse("--recovery-key takes a file and not the key itself, because all users of this machine can see command lines",
			"run the same command with `--recovery-key -`, and enter the key when it asks")
	}
	text, err := c.readSecret("recovery-key", "this node (its recovery key)", false)
	if err != nil {
		return "", err
	}
	return setup.ParseRecoveryKey(text)
}

// localMachine is the machine on which a command runs. It prints the steps that the command takes, or collects
// them in a dry run.
type localMachine struct {
	*setup.Machine
	c       *call
	planned []string
}

func newLocalMachine(c *call) *localMachine {
	m := &localMachine{Machine: setup.Local(), c: c, planned: []string{}}
	m.DryRun = c.Bool("dry-run")
	return m
}

func (m *localMachine) progress(step string) {
	if m.DryRun {
		m.planned = append(m.planned, step)
	} else {
		m.c.say("petal: %s", step)
	}
}

// showPlan returns err if it is not nil. Otherwise it prints the steps of a dry run.
func (m *localMachine) showPlan(err error) error {
	if err != nil {
		return err
	}
	return m.c.result(map[string][]string{"planned": m.planned}, func(w io.Writer) {
		fmt.Fprintln(w, "Nothing was changed. The steps would be:")
		for _, step := range m.planned {
			fmt.Fprintln(w, "  "+step)
		}
	})
}

func requireRoot(c *call) error {
	if os.Geteuid() != 0 {
		return config.WithHint(errors.New(c.Command.HelpName+": this command needs root"), "run it with sudo")
	}
	return nil
}

var brickUnlockCommand = spec{
	name: "unlock", usage: "fetch the local node's key, and open its encrypted drives",
	description: `The command fetches the node's key from its source, opens and mounts the encrypted
drives, and makes the node use them. If the node has failed to start without its key, the
command starts it. Run it as root on the node's machine.

The service petal-unlock does the same at boot, and retries every 5 seconds until it
succeeds. So you need this command only if the source of the key is lost, or if you do
not want to wait. To choose a new source, use "petal setup --encrypt".`,
	flags: []cli.Flag{recoveryKeyFlag, jsonFlag,
		&cli.BoolFlag{Name: "boot", Usage: "run as the service petal-unlock", Hidden: true}},
	run: runBrickUnlock,
}

func runBrickUnlock(c *call) error {
	key, err := recoveryKey(c)
	if err == nil {
		err = requireRoot(c)
	}
	if err != nil {
		return err
	}
	ctx, cancel := c.untilSignal()
	defer cancel()
	m := newLocalMachine(c)
	if c.Bool("boot") {
		m.UnlockAtBoot(ctx, m.progress)
		return nil
	}
	places, err := m.Unlock(ctx, key, m.progress)
	return c.line(map[string][]string{"unlocked": append([]string{}, places...)}, err, "the node is unlocked; `petal status` shows its bricks")
}

var brickEraseCommand = spec{
	name: "erase", usage: "make a removed drive unreadable", args: "DRIVE",
	description: `DRIVE is a path such as /dev/sdb, or a serial number. If the drive is encrypted, the
command destroys its key, which takes a moment. Even the recovery key cannot open the drive
afterwards. Any other drive is overwritten with zeros, which can take hours.

The command refuses a drive that petal has not formatted, that is in use, or that still
belongs to this node; use "petal drive drain" and "petal drive remove" first. It
unmounts the drive if petal has mounted it, and removes it from /etc/fstab.

The command cannot tell whether another node needs the drive, or whether you want to restore
a node from it. Run it as root. If it is interrupted, run it again.`,
	flags: []cli.Flag{&cli.BoolFlag{Name: "yes", Usage: "do not ask for confirmation"}, dryRunFlag, jsonFlag},
	run:   runBrickErase,
}

func runBrickErase(c *call) error {
	if err := requireRoot(c); err != nil {
		return err
	}
	m, drive := newLocalMachine(c), setup.RealPath(c.arg(0))
	err := m.EraseDrive(c.ctx(), drive, func(steps []string) error {
		if m.DryRun || c.Bool("yes") || c.confirm("This will\n  "+strings.Join(steps, "\n  ")+"\nType yes to destroy the data permanently: ") {
			return nil
		}
		return c.misuse("nothing was erased, because you did not confirm", "type yes when the command asks, or add --yes")
	}, m.progress)
	if m.DryRun {
		return m.showPlan(err)
	}
	return c.line(map[string]string{"erased": drive}, err, "%s is erased", drive)
}
