package recipes

// leaseKind says how a session has come by its lease. Code asks one of its methods, which say why the kind matters.
//
//	           opened by       renews and   repeats requests,    removes the entry
//	                           revokes      works in background  of a failed acquisition
//	granted    NewSession      yes          yes                  yes
//	resumed    ResumeSession   yes          yes                  yes
//	borrowed   BorrowSession   no           yes                  no
//	attached   AttachSession   no           no                   with one try
type leaseKind int

const (
	grantedLease leaseKind = iota
	resumedLease
	borrowedLease
	attachedLease
)

// ownsLease reports whether the session renews its lease, and revokes it at the end.
func (k leaseKind) ownsLease() bool { return k == grantedLease || k == resumedLease }

// inheritsKeys reports whether the lease may have keys of an earlier process that nobody else looks after.
func (k leaseKind) inheritsKeys() bool { return k == resumedLease }

// sharesAttempts reports whether other sessions may continue the same attempts at the same time. Any of them may have reported a
// grant to the owner of the lease, so only that owner ends an attempt.
func (k leaseKind) sharesAttempts() bool { return k == borrowedLease }

// servesOneCall reports whether the session lasts only for one call of its client. That client repeats requests, watches what
// it holds and cleans up, so the session does none of this.
func (k leaseKind) servesOneCall() bool { return k == attachedLease }

// hasOneAttempt reports whether all acquisitions of a name with the lease are the same attempt, as in etcd's library.
func (k leaseKind) hasOneAttempt() bool { return k == attachedLease }
