package appliance

import (
	"bytes"
	"context"
	"encoding/json"
	"runtime/debug"
	"sync"

	"petal/appliance/api"
)

// Diagnostics returns the node's configuration, its recent log and what its program is made of.
func (a *appliance) Diagnostics(context.Context) (api.Diagnostics, error) {
	conf, err := json.Marshal(a.live.Load())
	out := api.Diagnostics{Config: conf, Log: a.recent.String(), Build: "petal " + Version + "\n"}
	if build, ok := debug.ReadBuildInfo(); ok {
		out.Build += build.String()
	}
	return out, err
}

// logTailBytes is how much of its log a node remembers, at least. It takes up to twice as much.
const logTailBytes = 512 << 10

// logTail keeps the latest lines that are written to it. It may be used concurrently.
type logTail struct {
	mu   sync.Mutex
	text []byte
}

// Write takes whole lines. It never fails.
func (t *logTail) Write(lines []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.text = append(t.text, lines...); len(t.text) > 2*logTailBytes {
		_, rest, _ := bytes.Cut(t.text[len(t.text)-logTailBytes:], []byte("\n"))
		t.text = append(t.text[:0], rest...)
	}
	return len(lines), nil
}

func (t *logTail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.text)
}
