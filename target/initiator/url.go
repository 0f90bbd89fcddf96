package initiator

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
)

// URL identifies a logical unit, a target or a portal, in libiscsi's syntax:
//
//	iscsi://[user[%secret]@]host[:port][/target[/lun]][?key=value&...]
//
// with the keys target_user and target_password (the target's own CHAP name
// and secret), header_digest and data_digest (crc32c or none).
type URL struct {
	User, Secret             string // the initiator's credentials for one-way CHAP
	TargetUser, TargetSecret string // the target's credentials for mutual CHAP
	Host                     string // host:port; the port is 3260 if not given
	Target                   string // iqn...; empty in a discovery URL
	LUN                      uint64 // logical unit number, 0 to 16383
	HeaderDigest, DataDigest bool   // offer CRC32C
}

// maxLUN is the highest number in flat space addressing (SAM-5, 4.7.5.5).
const maxLUN = 1<<14 - 1

// ParseURL reads a URL. Its errors quote no part of s, because any part of a malformed URL may belong to a secret.
func ParseURL(s string) (URL, error) {
	u, err := parseURL(s)
	if err != nil {
		return URL{}, fmt.Errorf("the URL %w (want iscsi://[user%%secret@]host[:port]/target/lun)", err)
	}
	return u, nil
}

func parseURL(s string) (URL, error) {
	var u URL
	rest, ok := strings.CutPrefix(s, "iscsi://")
	if !ok {
		return u, errors.New("does not begin with iscsi://")
	}
	rest, query, _ := strings.Cut(rest, "?")
	// url.Parse does not work here: the % between name and secret is not an escape, and a secret may contain
	// a slash.
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		u.User, u.Secret, _ = strings.Cut(rest[:at], "%")
		rest = rest[at+1:]
	}
	authority, path, _ := strings.Cut(rest, "/")
	host, port, err := splitHost(authority)
	if err != nil {
		return u, err
	}
	u.Host = net.JoinHostPort(host, port)
	target, lun, hasLUN := strings.Cut(path, "/")
	u.Target = target
	if hasLUN && lun != "" {
		n, err := strconv.ParseUint(lun, 10, 64)
		if err != nil || n > maxLUN {
			return u, fmt.Errorf("has a last part that is not a LUN from 0 to %d", maxLUN)
		}
		u.LUN = n
	}
	values, err := url.ParseQuery(query)
	if err != nil {
		return u, errors.New("has a semicolon or an invalid % escape after the question mark")
	}
	return u, u.setQuery(values)
}

// splitHost splits host, host:port, [address] or [address]:port.
func splitHost(authority string) (host, port string, err error) {
	host, port, err = net.SplitHostPort(authority)
	if err != nil {
		host, port, err = net.SplitHostPort(authority + ":3260")
	}
	if err != nil || host == "" || strings.ContainsAny(host, "[]") || port == "" || strings.ContainsAny(port, "[]") {
		err = errors.New("has an invalid host or port")
	}
	if authority == "" {
		err = errors.New("has no host")
	}
	return host, port, err
}

func (u *URL) setQuery(values url.Values) error {
	for key := range values {
		value := values.Get(key)
		switch key {
		case "target_user":
			u.TargetUser = value
		case "target_password":
			u.TargetSecret = value
		case "header_digest", "data_digest":
			on := strings.EqualFold(value, "crc32c")
			if !on && !strings.EqualFold(value, "none") {
				return fmt.Errorf("has a %s that is not crc32c or none", key)
			}
			if key == "header_digest" {
				u.HeaderDigest = on
			} else {
				u.DataDigest = on
			}
		default:
			return errors.New("has a key other than target_user, target_password, header_digest and data_digest")
		}
	}
	return nil
}

// String returns the URL without secrets.
func (u URL) String() string {
	s := "iscsi://" + u.Host
	if u.Target != "" {
		s += "/" + u.Target + "/" + strconv.FormatUint(u.LUN, 10)
	}
	return s
}

// WireLUN returns the 8-byte LUN field for a logical unit number below 16384. It uses peripheral
// device addressing up to 255 and flat space addressing above (SAM-5, 4.7.5).
func WireLUN(n uint64) uint64 {
	if n < 256 {
		return n << 48
	}
	return (1<<14 | n&maxLUN) << 48
}
