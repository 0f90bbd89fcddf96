package form

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"petal/appliance/config"
	"petal/cluster/phrase"
)

// tree is a JSON object whose numbers are of type json.Number.
type tree map[string]any

func decode(text []byte) (value any) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	d.Decode(&value) // the text comes from package json
	return value
}

// treeOf converts a struct to a tree. The result for any other value is nil.
func treeOf(object any) tree {
	text, _ := json.Marshal(object)
	t, _ := decode(text).(map[string]any)
	return t
}

// at returns the value for a key whose parts are joined by dots, or nil.
func (t tree) at(key string) any {
	first, rest, nested := strings.Cut(key, ".")
	if nested {
		inner, _ := t[first].(map[string]any)
		return tree(inner).at(rest)
	}
	return t[key]
}

func (t tree) set(key string, value any) {
	first, rest, nested := strings.Cut(key, ".")
	if !nested {
		t[key] = value
		return
	}
	if t[first] == nil {
		t[first] = tree{}
	}
	t[first].(tree).set(rest, value)
}

func isZero(value any) bool {
	list, isList := value.([]any)
	return value == nil || value == false || value == "" || value == json.Number("0") || isList && len(list) == 0
}

// format returns a value of a tree as people write it. Only a list has more than one element, and 0 has none.
func (f field) format(value any) (entries []string) {
	switch list := value.(type) {
	case []any:
		if f.kind != document {
			for _, element := range list {
				entries = append(entries, fmt.Sprint(element))
			}
			return entries
		}
	case map[string]any:
		if f.kind != document {
			for _, key := range slices.Sorted(maps.Keys(list)) {
				entries = append(entries, fmt.Sprint(key, "=", list[key]))
			}
			return entries
		}
	}
	n, _ := strconv.ParseUint(fmt.Sprint(value), 10, 64)
	switch {
	case f.kind == yesNo || f.kind == toggle && value == true:
		return []string{f.spell(value == true)}
	case f.kind == text && value == nil && f.zero != "" && f.pick != "":
		return []string{f.zero}
	case f.kind == secret || isZero(value):
		return nil
	case f.kind == size:
		return []string{exactSize(n)}
	case f.kind == rate:
		return []string{exactSize(n) + "/s"}
	case f.kind == duration:
		return []string{phrase.Duration(time.Duration(n) * time.Second)}
	case f.kind == document:
		text, _ := json.Marshal(value)
		return []string{string(text)}
	}
	return []string{fmt.Sprint(value)}
}

func (f field) spell(on bool) string {
	if on {
		return cmp.Or(f.spelling[1], "yes")
	}
	return cmp.Or(f.spelling[0], "no")
}

// exactSize writes a size with the unit that gives the smallest whole number.
func exactSize(bytes uint64) string {
	number, unit := bytes, "B"
	for base, suffix := range map[uint64]string{1024: "iB", 1000: "B"} {
		for n, i := bytes, 0; n != 0 && n%base == 0; i++ {
			if n /= base; n < number {
				number, unit = n, "KMGTPE"[i:i+1]+suffix
			}
		}
	}
	return fmt.Sprint(number, " ", unit)
}

var iscsiName = regexp.MustCompile(`^(?i)(iqn|eui|naa)\.`)

// split converts what the user has typed or ticked to entries like those of format. known reports whether a text is
// the name of an existing object. Such a name is never split.
func (f field) split(typed []string, known func(string) bool) (entries []string) {
	for _, t := range typed {
		switch t = strings.TrimSpace(t); {
		case t == "":
		case !f.isList():
			entries = []string{t}
		case f.kind != words:
			for line := range strings.Lines(t) {
				if line = strings.TrimSpace(line); line != "" {
					entries = append(entries, line)
				}
			}
		case len(config.Words(t)) > 1 && known(t):
			entries = append(entries, t)
		default:
			entries = append(entries, splitWords(t, known)...)
		}
	}
	if len(entries) == 1 && f.kind != text && f.kind != secret && (entries[0] == f.zero || entries[0] == "0" && f.zero != "" && !f.isList()) {
		return nil
	}
	return entries
}

// splitWords splits a list as the command line does. An initiator's name may contain spaces, so a word that follows
// one after a space belongs to it, unless that word is a name itself.
func splitWords(list string, known func(string) bool) (entries []string) {
	for part := range strings.FieldsFuncSeq(list, func(r rune) bool { return strings.ContainsRune(",;\n", r) }) {
		for i, word := range config.Words(part) {
			if last := len(entries) - 1; i > 0 && iscsiName.MatchString(entries[last]) && !iscsiName.MatchString(word) && !known(word) {
				entries[last] += " " + word
			} else {
				entries = append(entries, word)
			}
		}
	}
	return entries
}

// parse converts entries to a value for a request. No entries give the zero value.
func (f field) parse(entries []string) (any, error) {
	switch f.kind {
	case words, lines:
		list := make([]any, len(entries))
		for i, entry := range entries {
			if list[i] = entry; f.typ.Elem().Kind() != reflect.String {
				var err error
				if list[i], err = parseInteger(entry, f.typ.Elem()); err != nil {
					return nil, err
				}
			}
		}
		return list, nil
	case pairs:
		all := map[string]string{}
		for _, entry := range entries {
			key, value, ok := strings.Cut(entry, "=")
			if !ok {
				return nil, fmt.Errorf("%q is not of the form KEY=VALUE", entry)
			}
			all[key] = value
		}
		return all, nil
	}
	if len(entries) == 0 {
		return reflect.Zero(f.typ).Interface(), nil
	}
	switch entry := entries[0]; f.kind {
	case toggle, yesNo:
		if f.kind == yesNo && entry != f.spell(true) && entry != f.spell(false) {
			return nil, fmt.Errorf("%q is neither %s nor %s", entry, f.spell(true), f.spell(false))
		}
		return entry != f.spell(false), nil
	case integer:
		return parseInteger(entry, f.typ)
	case fraction:
		x, err := strconv.ParseFloat(entry, 64)
		if err != nil || math.IsNaN(x) || math.IsInf(x, 0) {
			return nil, fmt.Errorf("%q is not a number, such as 2 or 0.5", entry)
		}
		return x, nil
	case size, rate:
		return parseSize(entry, f.typ)
	case duration:
		return parseSeconds(entry, f.typ)
	case document:
		if !json.Valid([]byte(entry)) {
			return nil, errors.New("this is not JSON")
		}
		return json.RawMessage(entry), nil
	}
	return entries[0], nil
}

// largest returns the largest value of an integer type.
func largest(t reflect.Type) uint64 {
	if reflect.Zero(t).CanInt() {
		return math.MaxUint64 >> (65 - t.Bits())
	}
	return math.MaxUint64 >> (64 - t.Bits())
}

func parseInteger(entry string, t reflect.Type) (uint64, error) {
	n, err := strconv.ParseUint(entry, 10, 64)
	if errors.Is(err, strconv.ErrRange) || n > largest(t) {
		return 0, fmt.Errorf("%s is too large", entry)
	} else if err != nil {
		return 0, fmt.Errorf("%q is not a number; write only digits", entry)
	}
	return n, nil
}

func parseSize(entry string, t reflect.Type) (uint64, error) {
	// A number without a unit is surely a mistake, and shrinking a disk to that many bytes would destroy it.
	if entry != "0" && strings.Trim(entry, "0123456789.") == "" {
		return 0, fmt.Errorf("%s has no unit; write a size such as 100 GiB or 1.5 TB", entry)
	}
	n, err := config.ParseSize(strings.TrimSuffix(entry, "/s"))
	if err == nil && n > largest(t) {
		err = fmt.Errorf("%s is too large", entry)
	}
	return n, err
}

func parseSeconds(entry string, t reflect.Type) (uint64, error) {
	d, err := config.ParseDuration(entry)
	switch {
	case err != nil:
		return 0, err
	case d != 0 && d < time.Second:
		return 0, fmt.Errorf("%s is shorter than a second", entry)
	case uint64(d/time.Second) > largest(t):
		return 0, fmt.Errorf("%s is too long", entry)
	}
	return uint64(d / time.Second), nil
}
