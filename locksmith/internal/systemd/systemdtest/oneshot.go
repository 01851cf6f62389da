package systemdtest

import (
	"fmt"
	"sync"

	sddbus "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"
)

// Oneshot is a service with Type=oneshot.
type Oneshot struct {
	Name string
	Run  func() error // in a goroutine of its own, at each start
}

// oneshot is the state of a Oneshot.
type oneshot struct {
	Oneshot

	mu        sync.Mutex
	starts    uint64
	isRunning bool
	hasFailed bool
}

func oneshotPath(name string) dbus.ObjectPath {
	return systemdPath + "/unit/" + dbus.ObjectPath(sddbus.PathBusEscape(name))
}

// start does nothing while the service runs.
func (o *oneshot) start(running *sync.WaitGroup) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.isRunning {
		return
	}
	o.starts++
	o.isRunning, o.hasFailed = true, false
	running.Go(func() {
		err := o.Run()
		o.mu.Lock()
		defer o.mu.Unlock()
		o.isRunning, o.hasFailed = false, err != nil
	})
}

func (o *oneshot) resetFailed() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.hasFailed = false
}

func (o *oneshot) properties() map[string]any {
	type job struct {
		ID   uint32
		Path dbus.ObjectPath
	}
	type condition struct {
		Type              string
		Triggers, Negates bool
		Value             string
		State             int32
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	p := map[string]any{
		"Id": o.Name, "Type": "oneshot", "LoadState": "loaded", "ActiveState": "inactive", "SubState": "dead", "Result": "success",
		"InvocationID": fmt.Append(nil, o.starts), "InactiveExitTimestampMonotonic": o.starts, "Job": job{Path: "/"},
		"WantedBy": []string{}, "RequiredBy": []string{}, "TriggeredBy": []string{}, "Conditions": []condition{},
		"NRestarts": uint32(0), "MainPID": uint32(0), "ExecMainCode": int32(0), "ControlGroup": "", "PAMName": "",
		"RefuseManualStart": false, "RefuseManualStop": false,
	}
	switch {
	case o.isRunning:
		p["ActiveState"], p["SubState"], p["Job"] = "activating", "start", job{1, systemdPath + "/job"}
	case o.hasFailed:
		p["ActiveState"], p["SubState"], p["Result"], p["ExecMainStatus"] = "failed", "failed", "exit-code", int32(1)
	}
	return p
}
