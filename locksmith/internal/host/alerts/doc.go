// Package alerts is the agent's client of Prometheus and Alertmanager. It reads the alerts that forbid a reboot, and silences those
// that a reboot causes.
//
// A silence is Alertmanager's rule that keeps matching alerts from paging. An alert under a person's silence forbids no reboot.
// One under an agent's silence does, because it may show that another machine has not come back.
package alerts
