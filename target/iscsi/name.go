package iscsi

import (
	"encoding/hex"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// ISID is the initiator's part of a session id (section 11.12.5), bytes 8 to 13
// of a login request.
type ISID [6]byte

func (i ISID) String() string { return hex.EncodeToString(i[:]) }

// ReservedTag is the ITT or TTT that means "no tag".
const ReservedTag = 0xffffffff

// NormalizeName checks an iSCSI name (section 4.2.7) and returns it in its normal form, which is lower case.
// It accepts names that begin with "iqn.", "eui." or "naa.". It does not apply the Unicode normalization of
// RFC 3722, because initiators must already have done so. The target compares names byte by byte.
func NormalizeName(s string) (string, error) {
	if len(s) > MaxName {
		return "", fmt.Errorf("the iSCSI name is too long (%d bytes; the limit is %d)", len(s), MaxName)
	}
	n := strings.ToLower(s)
	kind, rest, _ := strings.Cut(n, ".")
	ok := false
	switch kind {
	case "iqn":
		ok = iqnDate(rest)
	case "eui":
		ok = len(rest) == 16 && isHex(rest)
	case "naa":
		ok = (len(rest) == 16 || len(rest) == 32) && isHex(rest)
	}
	if !ok {
		return "", fmt.Errorf("%q is not an iSCSI name: use iqn.YYYY-MM.reversed.domain[:anything], "+
			"eui. with 16 hexadecimal digits, or naa. with 16 or 32", s)
	}
	for _, c := range n {
		// Section 4.2.7.2 allows dash, dot, colon and the characters that stringprep allows. The underscore
		// is accepted too, because it occurs in host names and therefore in iSCSI names.
		if c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '-' || c == '_' || c == '.' || c == ':' || c >= 0x80 && c != 0xfffd {
			continue
		}
		return "", fmt.Errorf("%q is not an iSCSI name: character %q is not allowed", s, c)
	}
	return n, nil
}

// InitiatorName returns the normalized form of the name that an initiator gives. It is less strict than
// NormalizeName, and accepts any printable text after the prefix "iqn.", "eui." or "naa.". Hypervisors put
// the names of virtual machines there, such as "Windows 10".
func InitiatorName(s string) (string, error) {
	n, err := FoldName(s)
	if err == nil && !strings.HasPrefix(n, "iqn.") && !strings.HasPrefix(n, "eui.") && !strings.HasPrefix(n, "naa.") {
		err = fmt.Errorf("%q is not an iSCSI name: it must begin with \"iqn.\", \"eui.\" or \"naa.\"", s)
	}
	if err != nil {
		return "", err
	}
	return n, nil
}

// FoldName returns the normalized form of a name: lower case (RFC 3722), without surrounding
// spaces. A name that is too long or not printable is an error.
func FoldName(s string) (string, error) {
	n := strings.ToLower(strings.TrimSpace(s))
	if n == "" || len(n) > MaxName {
		return "", fmt.Errorf("the name has %d bytes; it must have 1 to %d", len(n), MaxName)
	}
	if !utf8.ValidString(n) || strings.ContainsFunc(n, func(r rune) bool { return !unicode.IsPrint(r) || r == utf8.RuneError }) {
		return "", fmt.Errorf("%q is not a valid name: only printable characters are allowed", s)
	}
	return n, nil
}

// iqnDate reports whether s begins like the part after "iqn.": YYYY-MM, a dot, and a naming
// authority.
func iqnDate(s string) bool {
	if len(s) < len("2001-04.x") || s[4] != '-' || s[7] != '.' {
		return false
	}
	for _, i := range []int{0, 1, 2, 3, 5, 6} {
		if s[i] < '0' || s[i] > '9' {
			return false
		}
	}
	return s[5:7] >= "01" && s[5:7] <= "12"
}

func isHex(s string) bool {
	_, err := hex.DecodeString(s)
	return err == nil
}
