package logging

import (
	"bytes"
	"sync"
)

// logTailBytes is how much of its log a node remembers, at least. It takes up to twice as much.
const logTailBytes = 512 << 10

// Tail keeps the latest lines that are written to it. It may be used concurrently.
type Tail struct {
	mu   sync.Mutex
	text []byte
}

// Write takes whole lines. It never fails.
func (t *Tail) Write(lines []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.text = append(t.text, lines...); len(t.text) > 2*logTailBytes {
		_, rest, _ := bytes.Cut(t.text[len(t.text)-logTailBytes:], []byte("\n"))
		t.text = append(t.text[:0], rest...)
	}
	return len(lines), nil
}

func (t *Tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.text)
}
