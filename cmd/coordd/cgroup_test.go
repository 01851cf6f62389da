package main

import (
	"testing"
	"testing/fstest"
)

func TestCgroupLimit(t *testing.T) {
	const self, v2, v1 = "proc/self/cgroup", "sys/fs/cgroup/", "sys/fs/cgroup/memory/"
	for name, c := range map[string]struct {
		files map[string]string
		want  int64
	}{
		"no cgroups":          {nil, 0},
		"v2, container":       {map[string]string{self: "0::/\n", v2 + "memory.max": "100\n", v2 + "memory.high": "max\n"}, 100},
		"v2, no limit":        {map[string]string{self: "0::/a\n", v2 + "a/memory.max": "max\n", v2 + "b/memory.max": "100\n"}, 0},
		"v2, MemoryHigh":      {map[string]string{self: "0::/a/b\n", v2 + "a/b/memory.max": "100\n", v2 + "a/b/memory.high": "80\n"}, 80},
		"v2, lower slice":     {map[string]string{self: "0::/a/b\n", v2 + "a/b/memory.max": "100\n", v2 + "a/memory.max": "70\n"}, 70},
		"v1, path of host":    {map[string]string{self: "5:cpu:/x\n4:memory:/docker/1\n0::/\n", v1 + "memory.limit_in_bytes": "100\n"}, 100},
		"v1, unit":            {map[string]string{self: "4:blkio,memory:/a:b\n", v1 + "a:b/memory.limit_in_bytes": "100\n"}, 100},
		"v1, no limit":        {map[string]string{self: "4:memory:/\n", v1 + "memory.limit_in_bytes": "9223372036854771712\n"}, 0},
		"v1, another's group": {map[string]string{self: "5:cpu:/x\n4:memory:/\n", v1 + "x/memory.limit_in_bytes": "100\n"}, 0},
		"nonsense":            {map[string]string{self: "0::/../..\n\n:", v2 + "memory.max": "-1"}, 0},
	} {
		root := fstest.MapFS{}
		for file, text := range c.files {
			root[file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := cgroupLimit(root); got != c.want {
			t.Errorf("%s: limit %d, want %d", name, got, c.want)
		}
	}
}
