package coordv1

// RefusesStrangers reports whether the cluster serves only the holders of its secret while users are off: every member that
// has reported its state has a secret, and no machine also serves without TLS.
func (x *ObserveMembersResponse) RefusesStrangers() bool {
	for _, o := range x.GetObservers() {
		if o.GetSecret().GetAllowPlain() {
			return false
		}
	}
	known := false
	for _, m := range x.GetMembers() {
		if m.GetState() == nil {
			continue
		}
		if secret := m.GetState().GetSecret(); secret == nil || secret.GetAllowPlain() {
			return false
		}
		known = true
	}
	return known
}
