package exports

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"petal/cluster/meta/change"
)

// Limits of targets.
const (
	MaxLUN      = 255  // the highest number; single-level peripheral addressing, SAM-5 section 4.7
	MaxACL      = 1024 // names in an access list, a mask or a group
	MaxUserName = 223  // bytes in the name of a CHAP user
)

const defaultHintTarget = `an iSCSI name looks like "iqn.2026-11.com.example:data", "eui.02004567A425678D" or "naa.52004567BA64678D"`

var (
	iqnName = regexp.MustCompile(`^iqn\.[0-9]{4}-(0[1-9]|1[0-2])\.[a-z0-9][a-z0-9.-]*(:[a-z0-9.:_-]+)?$`)
	euiName = regexp.MustCompile(`^eui\.[0-9a-f]{16}$`)
	naaName = regexp.MustCompile(`^naa\.([0-9a-f]{16}|[0-9a-f]{32})$`)
)

// CheckISCSIName checks that name is an iSCSI name in normal form, which is lower case (RFC 7143 section
// 4.2.7, RFC 3722).
func CheckISCSIName(name string) error {
	if len(name) > change.MaxTargetName || !iqnName.MatchString(name) && !euiName.MatchString(name) && !naaName.MatchString(name) {
		return change.Refuse(change.ErrInvalid, fmt.Sprintf("iSCSI name %q", name), "", defaultHintTarget)
	}
	return nil
}

// checkInitiator accepts any name that can be stored and displayed. The node that proposed the command has
// already normalized the case of the name. That cannot be done here, because the result of applying a command
// must not depend on Unicode tables.
func checkInitiator(name string) error {
	if name == "" || len(name) > change.MaxTargetName || strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r == 0x7f }) {
		return change.Refuse(change.ErrInvalid, fmt.Sprintf("initiator name %q", name), "", "use 1 to 223 bytes of printable text")
	}
	return nil
}

// checkACL checks an access list. If the argument "text" is true, checkACL also accepts names that are not iSCSI
// names.
func checkACL(acl []string, text bool) error {
	check := CheckISCSIName
	if text {
		check = checkInitiator
	}
	if len(acl) > MaxACL {
		return change.Refuse(change.ErrInvalid, fmt.Sprintf("access list of %d names", len(acl)), "", fmt.Sprintf("name at most %d initiators", MaxACL))
	}
	for i, name := range acl {
		if err := check(name); err != nil {
			return err
		}
		if slices.Contains(acl[:i], name) {
			return change.Refuse(change.ErrInvalid, fmt.Sprintf("initiator %q", name), "it appears twice in the access list", "name it once")
		}
	}
	return nil
}

func checkCHAP(c CHAP) error {
	for _, u := range []string{c.User, c.MutualUser} {
		if len(u) > MaxUserName || strings.ContainsFunc(u, func(r rune) bool { return r < ' ' || r == 0x7f }) {
			return change.Refuse(change.ErrInvalid, fmt.Sprintf("CHAP user name %q", u), "", "use at most 223 printable characters")
		}
	}
	if c.User == "" && c.MutualUser != "" {
		return change.Refuse(change.ErrInvalid, "CHAP account", "mutual authentication also needs an account for the initiator",
			"set the initiator's user and secret too")
	}
	return nil
}

func targetThing(name string) string { return fmt.Sprintf("target %q", name) }
