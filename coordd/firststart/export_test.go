package firststart

// BeFirst makes this machine the founder, if there is one.
func (s *Search) BeFirst() { s.process = 1 }
