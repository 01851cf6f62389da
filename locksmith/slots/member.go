package slots

// refusesMember prevents two members of the store from being down at once. The same member on the same machine does not count.
func refusesMember(down []*Record, want *Record) error {
	if want.Member == "" {
		return nil
	}
	for _, h := range down {
		switch isHere := h.ID == want.ID || h.Hostname != "" && SameHost(h.Hostname, want.Hostname); {
		case h.Member == want.Member && isHere:
		case h.IsAbsent():
			return refuse(RefusedMember, "%s also runs a member of the store and is %s", h.Name(), h.Phase)
		default:
			return refuse(RefusedMember, "%s also runs a member of the store and holds a slot", h.Name())
		}
	}
	return nil
}
