package main

import (
	"fmt"
	"slices"
	"strings"
)

// nextOfChange returns the next step while the machines have several secrets. Their files do not say which one is new.
// Users with old certificates do not make the step unsafe: a thief of the old secret could stay listed for ever.
func (s *secretReport) nextOfChange() string {
	if users := s.union(func(m machineSecrets) []string { return m.OldCertificateUsers }); len(users) > 0 {
		return "Next: run 'coordctl credentials refresh' for the users that have lately been connected with a certificate of an old line: " +
			strings.Join(users, ", ") + ". Copy their folders, and restart their programs. Clients that are off are not listed. Then delete the other lines."
	}
	return fmt.Sprintf("Next: if %s is the old secret, give all clients the new ca.pem with 'coordctl credentials refresh', then move the new line to the top. "+
		"If it is the new one, refresh the folders that have a certificate, then delete the other lines.", s.Machines[0].Fingerprints[0])
}

// missingNames returns a sentence for each of the --client-names that only some members have.
func (s *secretReport) missingNames() (notes []string) {
	members := secretReport{Machines: slices.DeleteFunc(slices.Clone(s.Machines), func(m machineSecrets) bool { return m.Role != "member" || m.isSilent })}
	for _, name := range members.union(func(m machineSecrets) []string { return m.ClientNames }) {
		if lack := members.names(func(m machineSecrets) bool { return !covers(m.certifiedHosts, name) }); lack != "" {
			notes = append(notes, fmt.Sprintf("--client-names lacks %s on %s. Clients that check this name fail if it leads there.", name, lack))
		}
	}
	return notes
}

// union returns what is in the list of any machine, sorted.
func (s *secretReport) union(listOf func(machineSecrets) []string) (all []string) {
	for _, m := range s.Machines {
		all = append(all, listOf(m)...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}
