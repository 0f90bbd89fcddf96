package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// TestBroken checks that the errors of drives are alike, and differ from those of a request or a full file system.
func TestBroken(t *testing.T) {
	for want, errs := range map[bool][]error{
		true: {syscall.EIO, syscall.EUCLEAN, syscall.EBADMSG, syscall.ENODATA, syscall.EILSEQ, syscall.EREMOTEIO, syscall.ENXIO,
			syscall.ETIMEDOUT, syscall.EROFS, syscall.ENODEV, syscall.ENOLINK, syscall.EBADE, syscall.ESTALE},
		false: {nil, io.EOF, syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENOENT, syscall.EACCES, syscall.EOPNOTSUPP},
	} {
		for _, err := range errs {
			if Broken(&fs.PathError{Op: "read", Path: "f", Err: err}) != want {
				t.Errorf("%v: want %t", err, want)
			}
		}
	}
}

// TestProbeWithoutRoom checks that the probe for a full file system agrees with the usual one.
func TestProbeWithoutRoom(t *testing.T) {
	dir := t.TempDir()
	if _, err := probeDirectRead(dir, syscall.ENOSPC); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("without a file: %v", err)
	}
	want, err := probeDirect(dir)
	if err := errors.Join(err, os.WriteFile(filepath.Join(dir, "lock"), []byte("1"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if got, err := probeDirectRead(dir, syscall.ENOSPC); got != want || err != nil {
		t.Errorf("got %t (%v), want %t", got, err, want)
	}
}
