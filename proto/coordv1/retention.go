package coordv1

// IsShort reports whether the history is known to reach back less than an hour.
func (r *HistoryReach) IsShort() bool {
	const hourSeconds = 60 * 60
	return r != nil && r.Seconds != nil && r.GetSeconds() < hourSeconds
}
