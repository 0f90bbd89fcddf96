package config

import (
	"testing"
	"testing/fstest"
)

func TestLimitByCgroups(t *testing.T) {
	const own, slice, top = "sys/fs/cgroup/system.slice/petal.service/memory.max", "sys/fs/cgroup/system.slice/memory.max", "sys/fs/cgroup/memory.max"
	const service = "1:cpu:/other\n0::/system.slice/petal.service\n"
	for want, files := range map[int64]map[string]string{
		1000: {"proc/self/cgroup": service, own: "max\n", slice: "2000\n"},
		500:  {"proc/self/cgroup": service, own: "500\n", slice: "max\n"},
		400:  {"proc/self/cgroup": service, own: "500\n", slice: "400\n"},
		300:  {"proc/self/cgroup": "0::/\n", top: "300\n"},
		200:  {top: "200\n"},
		150:  {"proc/self/cgroup": service, own: "500\n", "sys/fs/cgroup/system.slice/petal.service/memory.high": "150\n"},
		100:  {"proc/self/cgroup": service, own: "500\n", "sys/fs/cgroup/system.slice/memory.high": "100\n"},
	} {
		root := fstest.MapFS{}
		for name, text := range files {
			root[name] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := limitByCgroups(root, 1000); got != want {
			t.Errorf("with %q, the limit is %d, want %d", files, got, want)
		}
	}
}

func TestMemoryInUse(t *testing.T) {
	if resident, _ := MemoryInUse(); resident < 1<<20 || resident > Memory() {
		t.Errorf("this process is said to use %d of %d bytes", resident, Memory())
	}
}
