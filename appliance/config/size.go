package config

import (
	"fmt"
	"math/big"
	"strconv"
	"strings"
)

// sizeUnits holds the first letters of the unit prefixes (kilo, mega, ...) in ascending order.
const sizeUnits = "kmgtpe"

// ParseSize parses a number of bytes and rounds fractions up. It accepts a plain number ("4096"),
// powers of 1024 ("10GiB", and "10G" as qemu-img, lvcreate and truncate interpret it) and powers
// of 1000 ("10GB"). Case is ignored.
func ParseSize(s string) (uint64, error) {
	text := strings.TrimSpace(s)
	number := text[:len(text)-len(strings.TrimLeft(text, "0123456789."))]
	if number == "" || strings.HasPrefix(number, ".") {
		if strings.HasPrefix(text, "-") {
			return 0, fmt.Errorf("%q: a size cannot be negative", s)
		}
		return 0, fmt.Errorf("%q is not a size", s)
	}
	unit := strings.TrimSpace(text[len(number):])
	factor, ok := sizeFactor(strings.ToLower(unit))
	if !ok && strings.HasPrefix(unit, ",") {
		return 0, fmt.Errorf("%q is not a size: use a decimal point, and no thousands separators", s)
	} else if !ok {
		return 0, fmt.Errorf("%q is not a size: unknown unit %q", s, unit)
	}
	n, ok := new(big.Rat).SetString(number)
	if !ok || len(number) > longestNumber {
		return 0, fmt.Errorf("%q is not a size", s)
	}
	n.Mul(n, new(big.Rat).SetInt64(factor))
	bytes, rest := new(big.Int).QuoRem(n.Num(), n.Denom(), new(big.Int))
	if rest.Sign() > 0 {
		bytes.Add(bytes, big.NewInt(1))
	}
	if !bytes.IsUint64() {
		return 0, fmt.Errorf("%q is too large (the limit is 2^64 bytes)", s)
	}
	return bytes.Uint64(), nil
}

// longestNumber limits the number of characters in a number. 2^64 has 20 digits.
const longestNumber = 60

// sizeFactor returns the number of bytes in a unit, whose name must be in lower case.
func sizeFactor(unit string) (int64, bool) {
	if unit == "" || unit == "b" {
		return 1, true
	}
	power, base := strings.IndexByte(sizeUnits, unit[0])+1, int64(1024)
	switch unit[1:] {
	case "", "i", "ib":
	case "b":
		base = 1000
	default:
		return 0, false
	}
	factor := int64(1)
	for range power {
		factor *= base
	}
	return factor, power > 0
}

// FormatSize formats n bytes in the largest binary unit that fits, with at most one decimal: "10GiB", "1.5KiB",
// "301MiB". It duplicates phrase.CompactSize, because this package must not import package phrase.
func FormatSize(n uint64) string {
	units := []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}
	value, i := float64(n), 0
	for value >= 1023.95 && i < len(units)-1 {
		value, i = value/1024, i+1
	}
	digits := 1
	if value >= 100 {
		digits = 0
	}
	return strings.TrimSuffix(strconv.FormatFloat(value, 'f', digits, 64), ".0") + units[i]
}
