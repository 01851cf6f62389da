package standby

// LeaderFile exists in the directory of a unit while lock-leader@ runs for it.
const LeaderFile = "lock-leader"

// Mark is the content of LeaderFile and JobFile. An upgrade of the package leaves holders running, so its words say what the
// holder can do. They must stay: the package of release e50cfaa0 refuses a rollback beside a holder that lacks them.
const Mark = "parts take-over\n"
