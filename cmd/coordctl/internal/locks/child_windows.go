package locks

func hasUnreadInput() bool { return false }
