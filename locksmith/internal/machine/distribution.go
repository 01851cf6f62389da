package machine

import "strings"

// distributions has the systems whose ID is not the first word of their name. The first match counts.
var distributions = []struct{ name, id string }{
	{"red hat enterprise linux coreos", "rhcos"},
	{"red hat", "rhel"},
	{"oracle", "ol"},
	{"amazon", "amzn"},
	{"microsoft azure linux", "azurelinux"},
	{"suse linux enterprise micro", "sle-micro"},
	{"suse linux enterprise desktop", "sled"},
	{"suse linux micro", "sl-micro"},
	{"suse", "sles"},
	{"opensuse leap micro", "opensuse-leap-micro"},
	{"opensuse leap", "opensuse-leap"},
	{"opensuse tumbleweed", "opensuse-tumbleweed"},
	{"opensuse microos", "opensuse-microos"},
	{"arch linux arm", "archarm"},
	{"linux mint", "linuxmint"},
	{"pop!_os", "pop"},
}

// DistributionOf returns the likely ID of os-release(5) for a PRETTY_NAME, which is all that agents of earlier releases report.
func DistributionOf(prettyName string) string {
	name := strings.ToLower(prettyName)
	for _, d := range distributions {
		if strings.HasPrefix(name, d.name) {
			return d.id
		}
	}
	id, _, _ := strings.Cut(name, " ")
	return id
}
