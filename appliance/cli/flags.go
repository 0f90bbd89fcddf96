package cli

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"petal/appliance/api"
	"petal/appliance/config"
	"petal/cluster/phrase"
)

// durationFlag returns a flag for a length of time in the forms of config.ParseDuration. Its value
// is read with Context.Duration.
func durationFlag(name, usage string, value time.Duration) cli.Flag {
	return &cli.GenericFlag{Name: name, Usage: usage, Value: new(durationValue(value))}
}

type durationValue time.Duration

func (v *durationValue) String() string { return time.Duration(*v).String() }

func (v *durationValue) Set(text string) error {
	d, err := config.ParseDuration(text)
	*v = durationValue(d)
	return err
}

// list returns the words of a flag that may be repeated.
func (c *call) list(flag string) []string { return c.split(c.StringSlice(flag), nil) }

// split takes lists that the user has typed, and splits them into words. An empty entry usually comes from an
// unset variable in a script. It gives an empty word, so that the caller can refuse it. The last parameter
// lists known names, and an entry that equals one of them is not split.
//
// An initiator name may contain spaces, because QEMU appends the name of its virtual machine. A word that
// follows an iSCSI name after a space is therefore taken as part of that name, unless the word is itself an
// iSCSI name or a group.
func (c *call) split(entries, whole []string) (words []string) {
	groups := sync.OnceValue(func() []api.Group {
		groups, _ := c.client().Groups(c.ctx()) // ignore an error here; the command's own request will report it
		return groups
	})
	isName := func(word string) bool {
		return iscsiName.MatchString(word) || slices.ContainsFunc(groups(), func(g api.Group) bool { return sameName(word)(g.Name) })
	}
	for _, entry := range entries {
		if len(config.Words(entry)) == 0 {
			words = append(words, "")
		} else if slices.ContainsFunc(whole, sameName(entry)) {
			words = append(words, entry)
			continue
		}
		for _, part := range strings.FieldsFunc(entry, func(r rune) bool { return strings.ContainsRune(",;\n", r) }) {
			for i, word := range config.Words(part) {
				if i > 0 && iscsiName.MatchString(words[len(words)-1]) && !isName(word) {
					words[len(words)-1] += " " + word
				} else {
					words = append(words, word)
				}
			}
		}
	}
	return words
}

var iscsiName = regexp.MustCompile(`^(?i)(iqn|eui|naa)\.`)

// inRange returns a usage error if the value of an integer flag is outside a range.
func (c *call) inRange(flag string, least, most int) error {
	if n := c.Int(flag); n < least || n > most {
		return c.misuse(fmt.Sprintf("--%s %d is out of range", flag, n), fmt.Sprintf("give a number from %d to %d", least, most))
	}
	return nil
}

// oneOf returns a usage error if a flag has a value other than the allowed ones or the empty string.
func (c *call) oneOf(flag string, allowed []string) error {
	if value := c.String(flag); value != "" && !slices.Contains(allowed, value) {
		return c.misuse(fmt.Sprintf("--%s cannot be %q", flag, value), "one of: "+strings.Join(allowed, ", "))
	}
	return nil
}

// seconds parses a string flag as a duration and returns it in seconds. It refuses a duration shorter than
// least.
func (c *call) seconds(flag string, least time.Duration, examples string) (uint64, error) {
	d, err := config.ParseDuration(c.String(flag))
	switch {
	case err != nil:
		return 0, c.misuse(fmt.Sprintf("--%s %s: this is not a time", flag, c.String(flag)), "write a time such as "+examples)
	case d < least:
		return 0, c.misuse(fmt.Sprintf("--%s %s is too short", flag, c.String(flag)),
			"the shortest time is "+formatSeconds(uint64(least.Seconds()))+"; write a time such as "+examples)
	}
	return uint64(d / time.Second), nil
}

// size parses text as a size in bytes. The first parameter is the name of the flag or argument, for use in
// errors.
func (c *call) size(what, text string) (uint64, error) {
	n, err := config.ParseSize(text)
	if err != nil {
		return 0, c.misuse(fmt.Sprintf("%s: %v", what, err),
			`write a size such as "10GiB", "10G" or "10GB" (GiB and G mean 2^30 bytes, GB means 10^9), less than 16EiB`)
	}
	return n, nil
}

// diskSize is like size, for the size of a disk. A number without a unit means bytes, which is convenient for
// scripts. If such a number is smaller than any usable disk, diskSize refuses it, because the user has
// probably forgotten the unit.
func (c *call) diskSize(what, text string) (uint64, error) {
	const smallestDisk = 4096
	n, err := c.size(what, text)
	if number := strings.TrimSpace(text); err == nil && 0 < n && n < smallestDisk && isNumber(number) {
		return 0, c.misuse(fmt.Sprintf("%s %s has no unit, and would be %s", what, number, phrase.Count(n, "byte")),
			fmt.Sprintf("write %sGiB, or %sB if you mean bytes", number, number))
	}
	return n, err
}

// wholeBlocks rounds the size of a disk up to whole blocks, and notifies the user if it does. If the size or
// the block size is invalid, it returns the size unchanged, and the node refuses the request.
func (c *call) wholeBlocks(text string, bytes, block uint64) uint64 {
	if block != 512 && block != 4096 || bytes%block == 0 || bytes > math.MaxUint64-block {
		return bytes
	}
	up := bytes - bytes%block + block
	c.say("petal: %s is %d bytes; rounded up to %d, a multiple of the block size %d", text, bytes, up, block)
	return up
}
