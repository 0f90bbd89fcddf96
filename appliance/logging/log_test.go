package logging

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"petal/appliance/api"
	"petal/appliance/config"
)

func TestLogValuesAreBounded(t *testing.T) {
	var out Tail
	long, token := strings.Repeat("x", 100<<10), api.AccessToken{}.String()
	New(config.Log{Format: "json"}, &out).Info(long, "text", long, "err", errors.New(long), slog.Group("in", "list", []string{long}), "name", token)
	line := out.String()
	if len(line) > 5*maxLogValue || strings.Count(line, " bytes cut]") != 4 || strings.Contains(line, token) || !json.Valid([]byte(line)) {
		t.Errorf("a line of %d bytes: %.200s", len(line), line)
	}
}

func TestLogTail(t *testing.T) {
	var tail Tail
	for i := range 3 * logTailBytes / 100 {
		fmt.Fprintf(&tail, "%099d\n", i)
	}
	fmt.Fprintln(&tail, "last")
	if text := tail.String(); len(text) < logTailBytes-100 || len(text) > 2*logTailBytes || strings.Index(text, "\n") != 99 ||
		!strings.HasSuffix(text, "\nlast\n") {
		t.Errorf("%d bytes: %.120q", len(text), text)
	}
}
