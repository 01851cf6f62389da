package host

// Follow makes h the successor of a host with earlier settings: it shares what that one has heard from update_engine,
// and its channel Changed. Call it before h is used.
func (h *Host) Follow(earlier *Host) {
	h.engine, h.Changed = earlier.engine, earlier.Changed
}
