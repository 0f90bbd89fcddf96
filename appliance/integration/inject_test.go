package integration

import (
	"fmt"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"

	"petal/tools/testenv"
)

// writeCalls are the system calls that write a journal. See withoutAsyncIO.
const writeCalls = "pwrite64,pwritev,pwritev2,fdatasync"

// journalFiles returns the files of a brick's journal.
func journalFiles(brick string) []string {
	files, _ := filepath.Glob(filepath.Join(brick, "journal", "*.seg"))
	return files
}

// inject uses strace to apply a fault, such as error=EIO, to system calls of a process until the returned function is called. If
// files are given, it affects only the calls that use them.
func inject(t testing.TB, pid int, calls, fault string, files ...string) (end func()) {
	t.Helper()
	args := []string{"-f", "-qq", "-o", "/dev/null", "-p", strconv.Itoa(pid), "-e", "trace=" + calls, "-e", fmt.Sprintf("inject=%s:%s", calls, fault)}
	for _, file := range files {
		args = append(args, "-P", file)
	}
	tracer := command(t, testenv.Need(t, testenv.Strace), args...)
	if err := tracer.Start(); err != nil {
		t.Fatal(err)
	}
	end = sync.OnceFunc(func() { tracer.Process.Signal(syscall.SIGTERM); tracer.Wait() })
	t.Cleanup(end)
	eventually(t, healLimit, "strace has attached", func() bool { return traced(pid) })
	return end
}
