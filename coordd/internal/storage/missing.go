package storage

// FindMissingFiles returns the paths of the store and of one log segment, if the next start would not find them. It returns nothing
// for an observer, which would get a new copy.
func (s *Storage) FindMissingFiles() (paths []string) {
	if s.Observes() {
		return nil
	}
	if s.FS.IsMissing(s.Snaps.Store(), nil) {
		paths = append(paths, s.Snaps.Store())
	}
	if segment := s.Log.MissingSegment(); segment != "" {
		paths = append(paths, segment)
	}
	return paths
}
