package integration

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"petal/appliance/api"
	"petal/tools/testenv"
)

var afterReadErrors = modelCondition{"the drives have failed their reads for a while", failReads, nil}

// failReads makes all reads of the data files fail on all nodes, while the bricks need to copy blocks of a disk with one
// copy: sparse chunks outgrow their slots, and a snapshot is merged. Then the drives recover.
func failReads(m *modelRun) {
	testenv.Need(m.t, testenv.Strace)
	m.awaitJobs()
	d := m.createDisk(m.home, "stripe")
	m.write(d, 0, modelMinSize)
	older := m.snapshot(d)
	everyChunk := func(offset, length int) {
		for at := 0; at < modelMinSize; at += modelChunk {
			m.write(d, at+offset, length)
		}
	}
	everyChunk(0, 2*modelBlock)
	m.snapshot(d)
	everyChunk(2*modelBlock, 4*modelBlock)
	m.awaitHealthy()
	// The restart empties the caches. strace cannot select asynchronous reads by file.
	m.restart(m.home.nodes, stopModelNode, func() { withoutAsyncIO(m.t) })
	m.must(os.Unsetenv("PETAL_ASYNC_IO"))
	m.awaitHealthy()

	m.logf("reads of the data files fail")
	var ends []func()
	for _, n := range m.home.nodes {
		ends = append(ends, m.injectReadErrors(n))
	}
	everyChunk(8*modelBlock, modelBlock)
	m.deleteSnapshot(older)
	m.await("a brick meets the errors", func() error {
		for _, n := range m.home.nodes {
			if slices.ContainsFunc(n.status(m.t).Bricks, func(b api.Brick) bool { return b.ChecksumErrors > 0 }) {
				return nil
			}
		}
		return errors.New("none has counted one")
	})
	for _, end := range ends {
		end()
	}
	m.logf("reads work again")
	m.verify(d)
	m.scrub() // it ends the warning about the errors
}

// injectReadErrors makes a node's reads of its data files fail until the returned function is called.
func (m *modelRun) injectReadErrors(n *modelNode) (end func()) {
	const calls = "pread64,preadv,preadv2"
	args := []string{"-f", "-o", "/dev/null", "-p", strconv.Itoa(n.status(m.t).PID), "-e", "trace=" + calls, "-e", "inject=" + calls + ":error=EIO"}
	files, err := filepath.Glob(filepath.Join(n.brick()+"*", "data", "*"))
	if m.must(err); len(files) == 0 {
		return func() {} // without a file, strace would fail the reads of all files
	}
	for _, file := range files {
		args = append(args, "-P", file)
	}
	tracer, said := exec.Command("strace", args...), &syncBuffer{}
	tracer.Stderr, tracer.SysProcAttr = said, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	m.must(tracer.Start())
	m.await("strace attaches", func() error {
		if !strings.Contains(said.String(), "attached") {
			return errors.New(said.String())
		}
		return nil
	})
	return func() { tracer.Process.Signal(syscall.SIGTERM); tracer.Wait() }
}
