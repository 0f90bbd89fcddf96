package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path"
	"strings"
	"syscall"
	"time"

	"petal/appliance/api"
	"petal/cluster/atomicfile"
	"petal/cluster/mounts"
)

// directory is a backend in a file system. It has no versions and no locks. All access goes through an os.Root, so
// that a symbolic link in the store cannot lead out of it.
type directory string

// markFile marks a directory as a store. Without it, backups would fill the file system below a share that is not mounted.
const markFile = "petal-backups"

func (d directory) close() {}

// within is Access for the opened directory, and explains the errors of do.
func within[T any](ctx context.Context, d directory, do func(root *os.Root, alive func()) (T, error)) (T, error) {
	return Access(ctx, string(d), func(alive func()) (result T, err error) {
		root, err := os.OpenRoot(string(d))
		if errors.Is(err, fs.ErrNotExist) {
			return result, refuse(api.NotFound, "create the directory, or mount its file system", "the backup store %s does not exist", d)
		} else if err == nil {
			defer root.Close()
			result, err = do(root, alive)
		}
		return result, d.explain(err)
	})
}

// change is like within, for a function without a result.
func (d directory) change(ctx context.Context, do func(root *os.Root, alive func()) error) error {
	_, err := within(ctx, d, func(root *os.Root, alive func()) (any, error) { return nil, do(root, alive) })
	return err
}

func (d directory) explain(err error) error {
	_, explained := errors.AsType[*api.Error](err)
	switch {
	case err == nil || err == errGone || explained:
		return err
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return refuse(api.NoSpace, "free some space there, or keep backups for a shorter time", "the backup store %s is full: %v", d, err)
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return refuse(api.Forbidden, "check the owner and mode of the directory; ReadWritePaths= of petal.service must also cover it",
			"backup store %s: %v", d, err)
	}
	return refuse(api.Unavailable, "check the file system of the store, and try again", "backup store %s: %s", d, api.OneLine(err.Error()))
}

func (d directory) mark(ctx context.Context) error {
	if _, err := Access(ctx, string(d), func(func()) (any, error) {
		if _, err := os.Stat(path.Join(string(d), markFile)); err != nil {
			if bare, unmounted := errors.AsType[*mounts.Error](mounts.Check(string(d))); unmounted {
				return nil, refuse(api.NotFound, bare.Hint(), "backup store %s: %v", d, bare)
			}
		}
		return nil, nil
	}); err != nil {
		return err
	}
	return d.change(ctx, func(root *os.Root, _ func()) error {
		return writeFile(root, markFile, strings.NewReader("This directory holds backups of petal. `petal backup list DIRECTORY` lists them.\n"))
	})
}

func (d directory) checkMark(root *os.Root, _ func()) error {
	_, err := root.Stat(markFile)
	if errors.Is(err, fs.ErrNotExist) {
		return refuse(api.NotFound, "mount the same file system there on every node", "%s is not a backup store: the file %s is missing", d, markFile)
	}
	return err
}

// checkMounted must precede the report that a file of a backup is missing. It fails if the directory is no store at all, as when
// its share has been unmounted meanwhile. The copy of a bucket is a store without a mark.
func (d directory) checkMounted(root *os.Root) error {
	if _, err := root.Stat(path.Clean(manifestsTree)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return d.checkMark(root, nil)
}

// CheckMounted fails if the store is a directory that is no store at all. Listings of manifests do not check that, so it must
// precede the report that there are none.
func (s *Store) CheckMounted(ctx context.Context) error {
	if d, ok := s.backend.(directory); ok {
		return d.change(ctx, func(root *os.Root, _ func()) error { return d.checkMounted(root) })
	}
	return nil
}

func (d directory) lock(context.Context, version, time.Time) error { return d.cannotLock() }

func (d directory) cannotLock() error {
	return refuse(api.Invalid, hintLocks, "the backup store %s is a directory, which cannot lock backups", d)
}

func (d directory) put(ctx context.Context, f file, body io.Reader) error {
	if !f.lockedUntil.IsZero() {
		return d.cannotLock()
	}
	return d.change(ctx, func(root *os.Root, alive func()) error {
		if err := d.checkMark(root, alive); err != nil {
			return err
		}
		if err := makeDirectory(root, path.Dir(f.key)); err != nil {
			return err
		}
		return writeFile(root, f.key, progressReader{body, alive})
	})
}

// progressReader reads at most 1 MiB at a time, and calls alive after each read.
type progressReader struct {
	r     io.Reader
	alive func()
}

func (p progressReader) Read(b []byte) (int, error) {
	defer p.alive()
	return p.r.Read(b[:min(len(b), 1<<20)])
}

// makeDirectory creates a directory and its parents durably.
func makeDirectory(root *os.Root, name string) error {
	if _, err := root.Stat(name); err == nil || name == "." {
		return err
	}
	if err := makeDirectory(root, path.Dir(name)); err != nil {
		return err
	}
	if err := root.Mkdir(name, 0o777); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return atomicfile.SyncDirIn(root, path.Dir(name))
}

// writeFile writes a file atomically and durably. If the process is killed, a temporary file remains. Its name begins
// like the final one, so it is deleted like any other abandoned file.
func writeFile(root *os.Root, name string, body io.Reader) error {
	return atomicfile.WriteIn(root, name, body, atomicfile.Options{Perm: 0o666, Temp: name + ".tmp-" + rand.Text()})
}

// get reads the file before it returns, so that the caller's reads cannot hang.
func (d directory) get(ctx context.Context, v version) (io.ReadCloser, error) {
	data := make([]byte, v.size)
	if err := d.readAt(ctx, v.key, data, 0); err != nil {
		return nil, err
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

// readAt fills data from an offset of a file. After an error, an abandoned read may still write to data.
func (d directory) readAt(ctx context.Context, key string, data []byte, offset int64) error {
	return d.change(ctx, func(root *os.Root, alive func()) error {
		f, err := root.Open(key)
		if errors.Is(err, fs.ErrNotExist) {
			return cmp.Or(d.checkMounted(root), errGone)
		} else if err != nil {
			return err
		}
		defer f.Close()
		_, err = io.ReadFull(progressReader{io.NewSectionReader(f, offset, int64(len(data))), alive}, data)
		return err
	})
}

// copyTo writes a file in pieces. While it waits for a slow receiver, it holds one piece and no open file, which would keep
// a share from being unmounted. The error is errGone only if nothing has been written.
func (d directory) copyTo(ctx context.Context, v version, write func([]byte) error) error {
	const pieceSize = 256 << 10
	piece := make([]byte, min(v.size, pieceSize))
	for at := int64(0); at < v.size; at += pieceSize {
		piece = piece[:min(v.size-at, pieceSize)]
		if err := d.readAt(ctx, v.key, piece, at); err == errGone && at > 0 {
			return d.explain(fmt.Errorf("%s was deleted while it was being read", v.key))
		} else if err != nil {
			return err
		}
		if err := write(piece); err != nil {
			return err
		}
	}
	return nil
}

func (d directory) list(ctx context.Context, prefix string) iter.Seq2[version, error] {
	return func(yield func(version, error) bool) { d.walk(ctx, path.Dir(prefix), prefix, yield) }
}

// walk yields the files below a subdirectory whose keys begin with prefix. It returns false if the listing has ended.
func (d directory) walk(ctx context.Context, dir, prefix string, yield func(version, error) bool) bool {
	entries, err := within(ctx, d, func(root *os.Root, alive func()) ([]fs.FileInfo, error) {
		entries, err := entriesOf(root, dir, prefix, alive)
		if err == nil && len(entries) == 0 && (strings.HasPrefix(prefix, dataTree) || manifestKey.MatchString(prefix)) {
			err = d.checkMounted(root)
		}
		return entries, err
	})
	if err != nil {
		yield(version{}, err)
		return false
	}
	for _, e := range entries {
		key := path.Join(dir, e.Name())
		if ctx.Err() != nil || e.IsDir() && !d.walk(ctx, key, prefix, yield) ||
			e.Mode().IsRegular() && !yield(version{key: key, size: e.Size(), stored: e.ModTime()}, nil) {
			return false
		}
	}
	return true
}

// entriesOf returns the entries of a subdirectory whose keys begin with prefix, sorted by name. A missing directory has none.
func entriesOf(root *os.Root, dir, prefix string, alive func()) (found []fs.FileInfo, _ error) {
	all, err := fs.ReadDir(root.FS(), dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range all {
		if !strings.HasPrefix(path.Join(dir, e.Name()), prefix) {
			continue
		}
		if info, err := e.Info(); err == nil {
			found = append(found, info)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		alive()
	}
	return found, nil
}

func (d directory) remove(ctx context.Context, v version) error {
	return d.change(ctx, func(root *os.Root, _ func()) error {
		if err := root.Remove(v.key); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		dir := path.Dir(v.key)
		if strings.HasPrefix(v.key, manifestsTree) { // a crash must not bring back a manifest whose data is deleted next
			return atomicfile.SyncDirIn(root, dir)
		}
		for dir != "." && root.Remove(dir) == nil { // this fails for a directory that is not empty
			dir = path.Dir(dir)
		}
		return nil
	})
}

// removeIfEmpty removes a directory of manifests, which remove leaves behind because it synchronizes it.
func (d directory) removeIfEmpty(ctx context.Context, dir string) error {
	return d.change(ctx, func(root *os.Root, _ func()) error {
		root.Remove(dir) // this fails for a directory that is missing or not empty
		return nil
	})
}
