// Package notify tells people about rollouts, and about machines and groups that need them.
//
//	<prefix>/notifiers/<group>        web-7                          the agent that sends the group's events, with a lease
//	<prefix>/notifications/<group>    {"outbox":[…],"told":{…}}      a ledger
//
// Each agent with a webhook runs a [Notifier], and one of each group is elected. The one that was elected first also serves
// the groups in which no agent with a webhook is alive.
//
// In each round a notifier derives facts from the store, as package report judges it. Those that the ledger does not have
// become events in its outbox. Only then are they sent, oldest first, and an event leaves the outbox after the webhook has
// accepted it. So it arrives at least once, always with the same ID, whichever agent crashes. The exception is an event
// that the webhook refuses while it accepts others: those pass it, and it ends in the log.
//
// Nothing here is read by an agent's state machine or compared by a grant. The URL never leaves [Send].
package notify
