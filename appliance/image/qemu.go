package image

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// ErrNoQemu is returned if an image needs qemu-img and qemu-img is not installed.
var ErrNoQemu = errors.New("qemu-img is not installed, and petal needs it to read this format")

// qemuImage is an image as qemu-img opens it.
type qemuImage struct {
	file
	options string // for --image-opts
}

// path returns the absolute path of the file with symbolic links resolved, because a name such as /dev/stdin
// refers to a different file in a child process.
func (f file) path() (string, error) {
	path, err := filepath.EvalSymlinks(f.Name())
	if err != nil {
		return "", err
	}
	return filepath.Abs(path)
}

func newQemuImage(f file, options string) (qemuImage, error) {
	path, err := f.path()
	return qemuImage{f, options + ",file.filename=" + strings.ReplaceAll(path, ",", ",,")}, err
}

// openWithQemu checks an image and returns its contents. oneFile means that all of the image's data is in f.
func openWithQemu(ctx context.Context, f file, options string, oneFile bool) (*Source, error) {
	q, err := newQemuImage(f, options)
	if err != nil {
		return nil, err
	}
	size, err := q.inspect(ctx)
	if err == nil && oneFile {
		err = q.checkMap(ctx)
	}
	if err == nil {
		err = q.check(ctx)
	}
	if err != nil {
		return nil, err
	}
	return &Source{Size: size, Copy: func(ctx context.Context, to io.WriterAt) error { return q.convert(ctx, to, size) }}, nil
}

// run runs a subcommand of qemu-img on the image. prepare connects the process to its input and output.
func (q qemuImage) run(ctx context.Context, prepare func(*exec.Cmd), subcommand string, args ...string) error {
	cmd := exec.CommandContext(ctx, "qemu-img", append([]string{subcommand, "--image-opts", q.options}, args...)...)
	var complaint firstBytes
	cmd.Stderr, cmd.SysProcAttr = &complaint, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	prepare(cmd)
	err := cmd.Run()
	line, _, _ := strings.Cut(strings.TrimSpace(string(complaint)), "\n")
	line = strings.ReplaceAll(strings.TrimPrefix(line, "qemu-img: "), q.options, q.name)
	exit, exited := errors.AsType[*exec.ExitError](err)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, exec.ErrNotFound):
		return ErrNoQemu
	case !exited:
		return err
	case !exit.Exited():
		return fmt.Errorf("qemu-img %s failed: %w", subcommand, err)
	case subcommand == "check" && (exit.ExitCode() == onlyLeaks || exit.ExitCode() == cannotCheck):
		return nil
	case strings.Contains(line, "Failed to get") && strings.Contains(line, "lock"):
		return inUse(q.name)
	}
	return damaged(q.name, "qemu-img %s reports: %s", subcommand, cmp.Or(line, err.Error()))
}

// Exit statuses of qemu-img check that do not mean damage.
const (
	onlyLeaks   = 3  // the image wastes space
	cannotCheck = 63 // the format has no check
)

// firstBytes is an io.Writer that keeps the first 1024 bytes.
type firstBytes []byte

func (f *firstBytes) Write(b []byte) (int, error) {
	*f = append(*f, b[:min(len(b), 1024-len(*f))]...)
	return len(b), nil
}

// inspect returns the size of the disk in the image. It rejects images that are encrypted, empty or have a
// backing file.
func (q qemuImage) inspect(ctx context.Context) (uint64, error) {
	var out bytes.Buffer
	if err := q.run(ctx, func(cmd *exec.Cmd) { cmd.Stdout = &out }, "info", "--output=json"); err != nil {
		return 0, err
	}
	var info struct {
		Size      uint64 `json:"virtual-size"`
		Backing   string `json:"backing-filename"`
		Encrypted bool   `json:"encrypted"`
	}
	switch err := json.Unmarshal(out.Bytes(), &info); {
	case err != nil:
		return 0, fmt.Errorf("cannot understand the output of qemu-img info: %w", err)
	case info.Backing != "":
		return 0, needsOther(q.name, info.Backing)
	case info.Encrypted:
		return 0, &Refusal{Text: q.name + " is encrypted", Advice: "decrypt it with `qemu-img convert` first"}
	case info.Size == 0:
		return 0, empty(q.name)
	}
	return info.Size, nil
}

// check refuses an image whose metadata is inconsistent.
func (q qemuImage) check(ctx context.Context) error { return q.run(ctx, func(*exec.Cmd) {}, "check") }

// checkMap refuses an image that has data beyond the end of its file.
func (q qemuImage) checkMap(ctx context.Context) error {
	r, w := io.Pipe()
	checked := make(chan error, 1)
	go func() {
		checked <- q.checkRanges(json.NewDecoder(r))
		io.Copy(io.Discard, r)
	}()
	err := q.run(ctx, func(cmd *exec.Cmd) { cmd.Stdout = w }, "map", "--output=json")
	w.Close()
	return cmp.Or(err, <-checked)
}

// checkRanges reads the output of qemu-img map.
func (q qemuImage) checkRanges(list *json.Decoder) error {
	_, err := list.Token()
	for err == nil && list.More() {
		var r struct {
			Length uint64
			Data   bool
			Offset *uint64 // in the file; nil for compressed data
		}
		if err = list.Decode(&r); err == nil && r.Data && r.Offset != nil {
			err = q.contains(*r.Offset, r.Length)
		}
	}
	return err
}

// convert makes qemu-img write the contents of the image, in order, to an NBD server in this process.
func (q qemuImage) convert(ctx context.Context, to io.WriterAt, size uint64) error {
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("socketpair", err)
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "qemu-img"), os.NewFile(uintptr(pair[1]), "petal")
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	served := make(chan struct{})
	go func() {
		defer close(served)
		defer ours.Close()
		if err := serveNBD(ours, to, size); err != nil {
			fail(err)
		}
	}()
	err = q.run(ctx, func(cmd *exec.Cmd) { cmd.ExtraFiles = []*os.File{theirs} },
		"convert", "-n", "--target-image-opts", "driver=nbd,server.type=fd,server.str=3")
	theirs.Close()
	<-served
	return cmp.Or(err, context.Cause(ctx))
}
