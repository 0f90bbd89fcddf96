package hosttest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"petal/target/scsi"
)

// source returns the code of packages, without tests and comments.
func source(t *testing.T, patterns ...string) (text string) {
	t.Helper()
	for _, pattern := range patterns {
		files, _ := filepath.Glob(pattern)
		for _, file := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
			b, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			text += regexp.MustCompile(`//.*`).ReplaceAllString(string(b), "")
		}
	}
	return text
}

// TestEveryAnswerIsJudged checks that a rule covers every status, sense key and code in the target's source,
// so that nobody adds an answer without looking up how hosts react to it. Where the source pairs a key with a
// code, a rule must too.
func TestEveryAnswerIsJudged(t *testing.T) {
	formats, values := source(t, "../scsi/*.go"), map[string]uint64{}
	definition := regexp.MustCompile(`(\w+) +(?:Code|SenseKey|Status) += (0x\w+)`)
	for _, m := range definition.FindAllStringSubmatch(formats, -1) {
		values[m[1]], _ = strconv.ParseUint(m[2], 0, 16)
	}
	code := source(t, "../*.go", "../lun/*.go", "../session/*.go")
	parsed := strings.Join(regexp.MustCompile(`return .*\bCode[A-Z]\w+`).FindAllString(formats, -1), "\n") // by parameter lists
	names := regexp.MustCompile(`\bscsi\.((?:Code|Key|Status)[A-Z]\w+)`).FindAllStringSubmatch(code, -1)
	names = append(names, regexp.MustCompile(`\b(Code[A-Z]\w+)`).FindAllStringSubmatch(parsed, -1)...)
	if len(names) < 100 {
		t.Fatalf("only %d uses were found in the source", len(names))
	}
	for _, m := range names {
		name, value := m[1], values[m[1]]
		if name != "StatusGood" && name != "StatusCheckCondition" && !slices.ContainsFunc(rules, func(r rule) bool {
			return strings.HasPrefix(name, "Status") && r.status == scsi.Status(value) ||
				strings.HasPrefix(name, "Key") && r.codes != nil && r.key == scsi.SenseKey(value) ||
				strings.HasPrefix(name, "Code") && slices.Contains(r.codes, scsi.Code(value))
		}) {
			t.Errorf("no rule judges scsi.%s", name)
		}
	}

	code = strings.NewReplacer("illegal(", "KeyIllegalRequest, ", "illegalOutcome(", "KeyIllegalRequest, ",
		"copyRefused(", "KeyIllegalRequest, ", "copyAborted(", "KeyCopyAborted, ").Replace(code)
	code = regexp.MustCompile(`attention\w+: +`).ReplaceAllString(code, "KeyUnitAttention, ")
	for _, m := range regexp.MustCompile(`(Key[A-Z]\w+), (?:Code: )?(?:scsi\.)?(Code[A-Z]\w+|0x\w+)`).FindAllStringSubmatch(code, -1) {
		value, named := values[m[2]]
		for _, p := range Profiles {
			if !named || p.reactionTo(answer{scsi.StatusCheckCondition, scsi.SenseKey(values[m[1]]), scsi.Code(value)}) == unjudged {
				t.Errorf("no rule says how %s reacts to %s with %s", p.Name, m[1], m[2])
			}
		}
	}
}
