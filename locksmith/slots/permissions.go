package slots

// OperatorKeys returns the keys below a prefix that only operators write, and machines only read: all that begin with one of
// prefixes, in ascending order, and all that match pattern, in which * stands for a group.
func OperatorKeys(prefix string) (prefixes []string, pattern string) {
	return []string{prefix + termsOfCluster, prefix + missingPolicies, prefix + schedules}, prefix + termsOfGroups + "*/policy"
}
