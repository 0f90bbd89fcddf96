package config

import (
	"math"
	"testing"
)

func TestParseSize(t *testing.T) {
	for _, c := range []struct {
		text string
		want uint64
	}{
		{"0", 0}, {"4096", 4096}, {"10GiB", 10 << 30}, {"10GB", 10e9}, {"10 GiB", 10 << 30}, {"10gib", 10 << 30},
		{"10G", 10 << 30}, {"1g", 1 << 30}, {"500M", 500 << 20}, {"4k", 4096}, {"2T", 2 << 40}, {"1Gi", 1 << 30}, {"1.5G", 3 << 29}, // as qemu-img
		{"1gb", 1e9}, {"1.5GB", 1500e6}, {"0.1KiB", 103}, {"1.0000000001kB", 1001}, {"10\u00a0GiB", 10 << 30}, {"1.KiB", 1024},
		{"1.5KiB", 1536}, {"18446744073709551615", math.MaxUint64}, {"18014398509481983KiB", math.MaxUint64 - 1023}, {"15EiB", 15 << 60},
		{" 1MiB ", 1 << 20}, {"3B", 3},
	} {
		if got, err := ParseSize(c.text); err != nil || got != c.want {
			t.Errorf("ParseSize(%q) = %d, %v; want %d", c.text, got, err, c.want)
		}
	}
	for _, text := range []string{"", "x", "-1", "-1GiB", "16EiB", "18446744073709551616", "1e3", "1 2", "10Gi B", "1,000", "0x10", "10XB",
		"1.2.3MiB", "1,5GB", ".", ".5GiB", "1/2", "1i", "1iB", "1bb", "1GBi", "0x1p3", "1_0", "99999999999999999999EiB"} {
		if n, err := ParseSize(text); err == nil {
			t.Errorf("ParseSize(%q) = %d, want an error", text, n)
		}
	}
}

func TestFormatSize(t *testing.T) {
	for n, want := range map[uint64]string{0: "0B", 512: "512B", 10 << 30: "10GiB", 1 << 30: "1GiB", 10e9: "9.3GiB",
		1536: "1.5KiB", 1 << 62: "4EiB", 1000: "1000B",
		10000 << 10: "9.8MiB", 1<<30 - 1: "1GiB", 301 << 20: "301MiB", 21 << 29: "10.5GiB", math.MaxUint64: "16EiB"} {
		if got := FormatSize(n); got != want {
			t.Errorf("FormatSize(%d) = %q, want %q", n, got, want)
		}
	}
}

// TestOldSizesAreStillTaken checks that a value such as "65G" is accepted when 65 GiB exceeds the limit and
// 65 GB does not. petal 0.1 read it as 65 GB.
func TestOldSizesAreStillTaken(t *testing.T) {
	for text, want := range map[string]int64{"65G": 65e9, "65GB": 65e9, "64G": 64 << 30, "1G": 1 << 30, "64GiB": 64 << 30} {
		c, err := Parse("petal.toml", "[[brick]]\npath = \"/b\"\njournal = \""+text+"\"")
		if err != nil || c.Bricks[0].Journal != want {
			t.Errorf("journal of %s: %v, want %d", text, err, want)
		}
	}
	for _, text := range []string{"65GiB", "69GB", "69G"} {
		if _, err := Parse("petal.toml", "[[brick]]\npath = \"/b\"\njournal = \""+text+"\""); err == nil {
			t.Errorf("a journal of %s was taken", text)
		}
	}
}

func FuzzParseSize(f *testing.F) {
	f.Add("10GiB")
	f.Add("1.5 EB")
	f.Add("18446744073709551616")
	f.Fuzz(func(t *testing.T, text string) {
		n, err := ParseSize(text)
		if err != nil {
			return
		}
		if back, err := ParseSize(FormatSize(n)); err == nil && n%1024 == 0 && n < 1<<40 && back > n+n/10+1024 {
			t.Fatalf("%q is %d, written %s, read back %d", text, n, FormatSize(n), back)
		}
	})
}
