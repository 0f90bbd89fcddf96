package load

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"
)

// userHz is the unit of the times in /proc/PID/stat. It is 100 on every architecture for which
// Linux exports it.
const userHz = 100

// kthreadd is the parent of all kernel threads. In a container that has its own process IDs, the number belongs to an
// ordinary process, which differs from kthreadd in having a parent.
const kthreadd = 2

// cpuMeter measures the CPU time (utime and stime) of a process, its descendants and the children that it has waited
// for. It is not safe for concurrent use.
type cpuMeter struct {
	pid    int
	kernel bool // add the time of all kernel threads

	// Kernel workers come and go, and nobody inherits their time. The meter therefore adds up their increments.
	threads     map[int]uint64 // ticks of each kernel thread at the last reading
	threadTicks uint64
}

// read returns the time so far. Only the difference between two readings has a meaning.
func (m *cpuMeter) read() (time.Duration, error) {
	all, err := readProcesses()
	if err != nil {
		return 0, err
	}
	return m.add(all)
}

// processes is the process table at one moment.
type processes struct {
	children map[int][]int
	ticks    map[int]uint64
}

func readProcesses() (processes, error) {
	all := processes{map[int][]int{}, map[int]uint64{}}
	entries, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		return all, err
	}
	for _, path := range entries {
		data, err := os.ReadFile(path)
		if err != nil {
			continue // the process has exited
		}
		id, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		parent, n, err := parseStat(data)
		if err != nil {
			return all, fmt.Errorf("%s: %w", path, err)
		}
		all.children[parent] = append(all.children[parent], id)
		all.ticks[id] = n
	}
	return all, nil
}

// add takes a reading from a process table.
func (m *cpuMeter) add(all processes) (time.Duration, error) {
	if _, ok := all.ticks[m.pid]; !ok {
		return 0, fmt.Errorf("load: there is no process %d", m.pid)
	}
	if m.kernel && slices.Contains(all.children[0], kthreadd) {
		now := map[int]uint64{}
		for _, id := range all.children[kthreadd] {
			now[id] = all.ticks[id]
			m.threadTicks += now[id] - min(now[id], m.threads[id])
		}
		m.threads = now
	}
	sum := m.threadTicks
	for todo := []int{m.pid}; len(todo) > 0; {
		id := todo[len(todo)-1]
		todo = append(todo[:len(todo)-1], all.children[id]...)
		sum += all.ticks[id]
	}
	return time.Duration(sum) * time.Second / userHz, nil
}

// parseStat returns the parent and utime+stime+cutime+cstime of proc(5)'s stat
// line.
func parseStat(data []byte) (parent int, ticks uint64, err error) {
	// Field 2, the command name, may contain any character, including brackets and spaces.
	end := bytes.LastIndexByte(data, ')')
	if end < 0 {
		return 0, 0, fmt.Errorf("load: %q is not a stat line", data)
	}
	fields := bytes.Fields(data[end+1:])
	const first = 3 // field number of fields[0] in proc(5)
	if len(fields) <= 17-first {
		return 0, 0, fmt.Errorf("load: %q is not a stat line", data)
	}
	parent, err = strconv.Atoi(string(fields[4-first]))
	if err != nil {
		return 0, 0, err
	}
	for n := 14; n <= 17; n++ {
		v, err := strconv.ParseUint(string(fields[n-first]), 10, 64)
		if err != nil {
			return 0, 0, err
		}
		ticks += v
	}
	return parent, ticks, nil
}
