package image

import (
	"bytes"
	"os"
	"testing"

	"petal/appliance/stream"
)

// TestWriters checks that images are correct, and not recognizable until they are complete. The disk is large
// enough to need several qcow2 tables.
func TestWriters(t *testing.T) {
	data := sample()
	for _, c := range []struct {
		format string
		size   uint64
		old    []byte // what the medium held before
	}{
		{"qcow2", 3<<29 + 512, nil},
		{"qcow2", 10 << 20, bytes.Repeat([]byte{1}, 2<<20)},
		{"raw", 11 << 20, nil},
		{"raw", 11 << 20, bytes.Repeat([]byte{1}, 11<<20)},
	} {
		want, err := os.OpenFile(saved(t, "want", nil), os.O_WRONLY, 0)
		check(t, err)
		defer want.Close()
		f, err := os.OpenFile(saved(t, "got", c.old), os.O_RDWR, 0)
		check(t, err)
		defer f.Close()
		var w Writer
		if c.format == "qcow2" {
			w, err = NewQcow2(f, c.size)
		} else {
			w, err = NewRaw(f, c.size, c.old == nil)
		}
		check(t, err)
		for _, at := range []uint64{0, c.size - uint64(len(data))} {
			for x := range stream.Split(at, data) {
				if x.Data != nil {
					check(t, w.Write(x.Offset, x.Data))
					_, err := want.WriteAt(x.Data, int64(x.Offset))
					check(t, err)
				}
			}
		}
		start := make([]byte, 65536)
		if _, err := f.ReadAt(start, 0); err != nil || !bytes.Equal(start, zeros[:len(start)]) {
			t.Errorf("%s: the incomplete image has a start: %v", c.format, err)
		}
		check(t, w.Finish())
		qemuImg(t, "compare", "-f", "raw", "-F", c.format, want.Name(), f.Name())
		if c.format == "qcow2" {
			qemuImg(t, "check", f.Name())
		}
	}
}

func TestEmptyQcow2(t *testing.T) {
	f, err := os.OpenFile(saved(t, "d.qcow2", nil), os.O_RDWR, 0)
	check(t, err)
	defer f.Close()
	w, err := NewQcow2(f, 4096)
	check(t, err)
	check(t, w.Finish())
	qemuImg(t, "check", f.Name())
	if got, err := imported(t, f.Name(), ""); err != nil || !bytes.Equal(got, zeros[:4096]) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}
