package cli

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"petal/appliance/stream"
)

// TestStreamWarnsOfLoss checks that `snapshot send` and `snapshot receive` complete their work, and report lost ranges as damage.
func TestStreamWarnsOfLoss(t *testing.T) {
	for _, lost := range []bool{false, true} {
		var sent bytes.Buffer
		w, err := stream.NewWriter(&sent, stream.Header{Disk: "d", Snapshot: "s", ID: "x", Size: 1 << 20, BlockSize: 512})
		if err != nil {
			t.Fatal(err)
		}
		for _, offset := range []uint64{0, 8192} { // writes to a buffer cannot fail
			w.Add(stream.Pack([]stream.Extent{{Offset: offset, Length: 4096, Lost: lost}}))
		}
		w.End()
		socket := filepath.Join(t.TempDir(), "admin.sock")
		l, err := net.Listen("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if io.Copy(io.Discard, r.Body); r.Method == "GET" {
				w.Write(sent.Bytes())
			} else {
				io.WriteString(w, `{"name":"e"}`)
			}
		})}
		go server.Serve(l)
		defer server.Close()
		for _, line := range []string{"snapshot send d@s", "snapshot receive e"} {
			var out, stderr bytes.Buffer
			status := Run(append([]string{"petal", "--admin", socket}, strings.Fields(line)...), bytes.NewReader(sent.Bytes()), &out, &stderr)
			if status != map[bool]int{true: 6}[lost] || strings.Contains(stderr.String(), "8 KiB of d@s is permanently lost") != lost {
				t.Errorf("%s, lost %t: exit status %d\n%s", line, lost, status, &stderr)
			}
		}
	}
}

// TestFormatSeconds checks that long intervals appear in days.
func TestFormatSeconds(t *testing.T) {
	for seconds, want := range map[uint64]string{90: "1m30s", 86400: "24h", 49 * 3600: "49h", 7 * 86400: "7d"} {
		if got := formatSeconds(seconds); got != want {
			t.Errorf("%d s: %q, want %q", seconds, got, want)
		}
	}
}
