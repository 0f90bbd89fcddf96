package meta

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"petal/placement"
)

const (
	MaxTargetName     = 223 // RFC 7143 section 4.2.7.1
	MaxLUN            = 255 // single-level peripheral addressing, SAM-5 section 4.7
	MaxACL            = 1024
	MaxUserName       = 223
	MaxReservation    = 512 << 10 // bytes of Reservation.Value; a command must fit in a log segment
	MaxDiskSize       = 1<<64 - placement.ChunkSize
	MaxNodeName       = 63
	MaxSite           = 63
	maxAddresses      = 16
	maxAddress        = 272  // a host name, a colon and a port, a comma and a portal group
	maxNodes          = 4095 // node numbers identify target port groups, and are never reused
	maxEventText      = 500
	maxEventKind      = 32
	maxTokens         = 100
	maxTokenUses      = 1000
	maxCertificate    = 16 << 10
	defaultHintDisk   = "use 1 to 63 of a-z, 0-9, '-', '_' and '.', beginning with a letter or digit"
	defaultHintTarget = `an iSCSI name looks like "iqn.2026-11.com.example:data", "eui.02004567A425678D" or "naa.52004567BA64678D"`
)

var (
	diskName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,62}$`)
	iqnName  = regexp.MustCompile(`^iqn\.[0-9]{4}-(0[1-9]|1[0-2])\.[a-z0-9][a-z0-9.-]*(:[a-z0-9.:_-]+)?$`)
	euiName  = regexp.MustCompile(`^eui\.[0-9a-f]{16}$`)
	naaName  = regexp.MustCompile(`^naa\.([0-9a-f]{16}|[0-9a-f]{32})$`)
)

func CheckDiskName(name string) error {
	if !diskName.MatchString(name) {
		return refuse(ErrInvalid, diskThing(name), "this is not a valid name for a disk", defaultHintDisk)
	}
	return nil
}

// CheckISCSIName checks that name is an iSCSI name in normal form, which is lower case (RFC 7143 section
// 4.2.7, RFC 3722).
func CheckISCSIName(name string) error {
	if len(name) > MaxTargetName || !iqnName.MatchString(name) && !euiName.MatchString(name) && !naaName.MatchString(name) {
		return refuse(ErrInvalid, fmt.Sprintf("iSCSI name %q", name), "", defaultHintTarget)
	}
	return nil
}

// CheckSize checks the size and the block size of a disk, both in bytes.
func CheckSize(size uint64, blockSize int) error {
	thing := "size " + exactSize(size)
	switch {
	case blockSize != 512 && blockSize != 4096:
		return refuse(ErrInvalid, fmt.Sprintf("block size %d", blockSize), "", "use 512 or 4096")
	case size == 0:
		return refuse(ErrInvalid, thing, "a disk needs at least one block", `give a size like "10GiB"`)
	case size%uint64(blockSize) != 0:
		return refuse(ErrInvalid, thing, fmt.Sprintf("it is not a multiple of the block size, %d bytes", blockSize),
			fmt.Sprintf("the next larger size is %d bytes", nextMultiple(size, uint64(blockSize))))
	case size > MaxDiskSize:
		return refuse(ErrInvalid, thing, "it is larger than the maximum", fmt.Sprintf("the maximum is %d bytes (2^64 minus 64 KiB)", uint64(MaxDiskSize)))
	}
	return nil
}

// exactSize formats a size in the largest unit that needs no rounding, such as "2.5GiB". Error messages use
// it instead of phrase.Size, which rounds, because a size may be refused for being a single byte off.
func exactSize(bytes uint64) string {
	for i, unit := range []string{"EiB", "PiB", "TiB", "GiB", "MiB", "KiB"} {
		one := uint64(1) << (60 - 10*i)
		if bytes >= one && bytes%(one/4) == 0 {
			return strconv.FormatFloat(float64(bytes)/float64(one), 'f', -1, 64) + unit
		}
	}
	return fmt.Sprintf("%d bytes", bytes)
}

func nextMultiple(n, of uint64) uint64 {
	if n > MaxDiskSize {
		return MaxDiskSize
	}
	return (n + of - 1) / of * of
}

// checkInitiator accepts any name that can be stored and displayed. The node that proposed the command has
// already normalized the case of the name. That cannot be done here, because the result of applying a command
// must not depend on Unicode tables.
func checkInitiator(name string) error {
	if name == "" || len(name) > MaxTargetName || strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r == 0x7f }) {
		return refuse(ErrInvalid, fmt.Sprintf("initiator name %q", name), "", "use 1 to 223 bytes of printable text")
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
		return refuse(ErrInvalid, fmt.Sprintf("access list of %d names", len(acl)), "", fmt.Sprintf("name at most %d initiators", MaxACL))
	}
	for i, name := range acl {
		if err := check(name); err != nil {
			return err
		}
		if slices.Contains(acl[:i], name) {
			return refuse(ErrInvalid, fmt.Sprintf("initiator %q", name), "it appears twice in the access list", "name it once")
		}
	}
	return nil
}

func checkCHAP(c CHAP) error {
	for _, u := range []string{c.User, c.MutualUser} {
		if len(u) > MaxUserName || strings.ContainsFunc(u, func(r rune) bool { return r < ' ' || r == 0x7f }) {
			return refuse(ErrInvalid, fmt.Sprintf("CHAP user name %q", u), "", "use at most 223 printable characters")
		}
	}
	if c.User == "" && c.MutualUser != "" {
		return refuse(ErrInvalid, "CHAP account", "mutual authentication also needs an account for the initiator", "set the initiator's user and secret too")
	}
	return nil
}

func printable(s string, max int) bool {
	return len(s) <= max && utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r == 0x7f || r == ',' })
}

func checkNode(name, site string, addrs, portals []string) error {
	if !printable(name, MaxNodeName) {
		return refuse(ErrInvalid, fmt.Sprintf("node name %q", name), "", "use at most 63 printable characters without commas")
	}
	if !printable(site, MaxSite) {
		return refuse(ErrInvalid, fmt.Sprintf("site %q", site), "", "use at most 63 printable characters without commas")
	}
	if len(addrs) > maxAddresses || len(portals) > maxAddresses {
		return refuse(ErrInvalid, namedNodeThing(name), fmt.Sprintf("it has too many addresses (%d) or portals (%d)", len(addrs), len(portals)),
			fmt.Sprintf("use at most %d of each", maxAddresses))
	}
	for _, a := range slices.Concat(addrs, portals) {
		if a == "" || !printable(strings.ReplaceAll(a, ",", ""), maxAddress) {
			return refuse(ErrInvalid, fmt.Sprintf("address %q", a), "", "use host:port")
		}
	}
	return nil
}
