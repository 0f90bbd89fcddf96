package setup

import (
	"bytes"
	"context"
	"os"
	"sync"
)

// These stand in for a signature on a device that may hold data, although wipefs has found nothing on it.
var (
	unknownData = signature{Type: "data of an unknown kind"} // such as a volume of VeraCrypt or of plain dm-crypt
	unreadable  = signature{Type: "something unreadable"}
)

// readSignatures fills in the signatures of devices. An unused device is left without any only if it is blank.
func (m *Machine) readSignatures(ctx context.Context, all []device) {
	var sampling sync.WaitGroup // a hard disk needs most of a second, and a machine may have dozens
	defer sampling.Wait()
	for i := range all {
		d := &all[i]
		if d.bytes() == 0 || d.Type == "rom" {
			continue
		}
		text, err := m.run(ctx, "", "wipefs", "--no-act", "--json", d.Path)
		if err == nil {
			d.signatures, err = parseSignatures(text)
		}
		if err != nil {
			d.signatures = []signature{unreadable}
		}
		m.readSignatures(ctx, d.Children)
		if d.empty() {
			sampling.Go(func() { d.signatures = sample(m.root+d.Path, int64(d.bytes())) })
		}
	}
}

// The parts of a device that sample reads. Reading all of it would take hours.
const (
	endBytes    = 4 << 20 // at each end, where nearly every format keeps a header
	sampleBytes = 64 << 10
	samples     = 64 // at equal distances
)

// sample returns nil if a device appears to be blank, and otherwise a signature that describes it.
func sample(path string, size int64) []signature {
	f, err := os.Open(path)
	if err != nil {
		return []signature{unreadable}
	}
	defer f.Close()
	type part struct{ offset, length int64 }
	parts := []part{{0, endBytes}, {max(size-endBytes, 0), endBytes}}
	for i := range int64(samples) {
		parts = append(parts, part{size / samples * i, sampleBytes})
	}
	for _, p := range parts {
		data := make([]byte, min(p.length, size-p.offset))
		if _, err := f.ReadAt(data, p.offset); err != nil {
			return []signature{unreadable}
		}
		if !blank(data) {
			return []signature{unknownData}
		}
	}
	return nil
}

// blank reports whether data is what a drive returns for unwritten blocks: all bits zero or, on some flash drives, all bits one.
func blank(data []byte) bool {
	return bytes.Count(data, []byte{0}) == len(data) || bytes.Count(data, []byte{0xff}) == len(data)
}
