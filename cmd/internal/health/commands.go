package health

import (
	"os"

	"github.com/coordd/coordd/recipes/input"
)

// This file has the commands of remedies that depend on what runs the members: systemd, or the manifests in deploy/kubernetes.

// InPod reports whether this process runs in a pod of Kubernetes, which sets the variable in each container.
func InPod() bool { return os.Getenv("KUBERNETES_SERVICE_HOST") != "" }

const memberPods = "--selector app.kubernetes.io/name=coordd,app.kubernetes.io/component=member"

// unit returns the usual name of the members' systemd unit.
func (v memberView) unit() string {
	if v.isEtcd {
		return "etcd"
	}
	return "coordd"
}

// readLog returns the command that shows the log of one member, or of those that the text describes.
func (v memberView) readLog(machine string) string {
	if !v.inPod {
		return commented("journalctl -n 20 -u "+v.unit(), "on "+machine)
	}

	for _, m := range v.GetMembers() {
		if m.Label() == machine {
			return "kubectl logs --tail 20 -- " + input.ShellWord(machine)
		}
	}
	return commented("kubectl logs --tail 20 --prefix "+memberPods, "for "+machine)
}

func (v memberView) readBackupLog() string {
	if v.inPod {
		return "kubectl logs --tail 20 coordd-backup-0"
	}
	return commented("journalctl -n 20 -u coordd-backup", "on its machine")
}

// showState returns the command that shows whether the members run. where is the comment for systemd.
func (v memberView) showState(where string) string {
	if v.inPod {
		return commented("kubectl describe pods "+memberPods, "says why a pod does not run, or is not ready")
	}
	return commented("systemctl status coordd", where)
}

// rebuild returns the commands that replace the store of a member with --join.
func (v memberView) rebuild(name string) []string {
	if v.inPod {
		return []string{commented("kubectl delete "+input.ShellWord("pvc/data-"+name)+" "+input.ShellWord("pod/"+name),
			"deletes its store; it is down until it has copied another")}
	}
	return []string{
		commented("echo COORDD_REBUILD_FROM_PEERS=true >> /etc/coordd/coordd.env", "on "+name),
		commented("systemctl restart coordd", "on "+name+": moves its store aside, and is down until it has copied another"),
		commented("sed -i /REBUILD_FROM_PEERS/d /etc/coordd/coordd.env", "on "+name),
	}
}
