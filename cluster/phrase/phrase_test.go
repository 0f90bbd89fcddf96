package phrase

import (
	"math"
	"strings"
	"testing"
)

func TestPhrases(t *testing.T) {
	names := strings.Fields("a b c d e f g")
	for _, x := range []struct{ got, want string }{
		{Number(0), "0"},
		{Number(999), "999"},
		{Number(-900085), "-900,085"},
		{Number(uint64(math.MaxUint64)), "18,446,744,073,709,551,615"},
		{Count(0, "disk"), "0 disks"},
		{Count(1, "copy"), "1 copy"},
		{Count(2, "copy"), "2 copies"},
		{Count(2, "day"), "2 days"},
		{Count(1000, "address"), "1,000 addresses"},
		{Pick(1, "is", "are") + Pick(0, "is", "are"), "isare"},
		{And(nil), ""},
		{And(names[:1]), "a"},
		{Or(names[:3]), "a, b or c"},
		{Some(names[:6]), "a, b, c, d, e and f"},
		{Some(names), "a, b, c, d, e and 2 more"},
		{And(names), "a, b, c, d, e, f and g"}, // Some has not overwritten f
		{Named("disk", names[:1]), "disk a"},
		{Named("disk", names[:2]), "disks a and b"},
		{ShellWord("/srv/a-1") + " " + ShellWord("it's here"), `/srv/a-1 'it'\''s here'`},
		{Size(0), "0 B"},
		{Size(100_000_000_000), "93.1 GiB"},
		{Size(1<<20 - 1), "1 MiB"},
		{Size(301<<20 + 1<<18), "301 MiB"},
		{CompactSize(uint64(math.MaxUint64)), "16EiB"},
	} {
		if x.got != x.want {
			t.Errorf("got %q, want %q", x.got, x.want)
		}
	}
}
