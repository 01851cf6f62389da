package main

import (
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// cgroupLimit returns the lowest memory limit of this process's cgroup and those above it, or 0 if there is none. root is
// the root directory.
func cgroupLimit(root fs.FS) (lowest int64) {
	const unlimited = 1 << 60 // cgroup v1 has no word for it, only a large number
	for _, name := range limitFiles(root) {
		text, err := fs.ReadFile(root, name)
		if err != nil {
			continue
		}
		limit, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
		if err == nil && limit > 0 && limit < unlimited && (lowest == 0 || limit < lowest) {
			lowest = limit
		}
	}
	return lowest
}

// limitFiles returns the files that may have a limit. A container may see its own cgroup as the top one, although
// /proc has the host's path. Then only the last files exist.
func limitFiles(root fs.FS) (names []string) {
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // other systems than Linux have none
	for line := range strings.Lines(string(groups)) {
		_, line, _ = strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, _ := strings.Cut(line, ":")
		var mount string
		var files []string
		switch {
		case controllers == "":
			mount, files = "sys/fs/cgroup", []string{"memory.max", "memory.high"}
		case slices.Contains(strings.Split(controllers, ","), "memory"):
			mount, files = "sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}
		}
		for dir := path.Clean("/" + group); ; dir = path.Dir(dir) {
			for _, file := range files {
				names = append(names, path.Join(mount, dir, file))
			}
			if dir == "/" {
				break
			}
		}
	}
	return names
}
