// Package audit finds the settings and processes with which an elected service is less safe than it looks. It only reads, and
// each finding is a sentence with a remedy.
//
//   - A hazard is something that could run on two machines, such as a dependency without a gate, or a daemon that has left its cgroup.
//   - A conflict is a setting with which a unit behaves otherwise than without its gate.
//   - A placeholder is a service that does nothing itself. It may stand for the instances of the template with its name.
//
// Package unit defines set, part and gate.
package audit

import "github.com/coordd/coordd/locksmith/internal/service/unit"

// Auditor examines one elected service.
type Auditor struct{ *unit.Unit }
