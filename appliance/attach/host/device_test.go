package host

import (
	"strings"
	"testing"
)

// TestFailedFlush uses /dev/null, which refuses to be flushed.
func TestFailedFlush(t *testing.T) {
	var warning string
	Host{Warn: func(text string) { warning = text }}.flush(Device{"null"})
	if !strings.Contains(warning, "may be lost") || !strings.Contains(warning, "/dev/null") {
		t.Errorf("the warning is %q", warning)
	}
}
