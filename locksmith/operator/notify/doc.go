// Package notify sends messages to a webhook: about rollouts, and about machines and groups that need an operator.
//
// Each agent with a webhook runs a [Notifier], and one of each group is elected. The one that was elected first also serves
// the groups in which no agent with a webhook is alive. They share these keys:
//
//	<prefix>/notifiers/<group>        web-7                          the agent that sends the group's events, with a lease
//	<prefix>/notifications/<group>    {"outbox":[…],"told":{…}}      a ledger
//
// In each round a notifier derives facts from the store, as package report judges it. Those that the ledger does not have
// become events in its outbox. Only then are they sent, oldest first, and an event leaves the outbox after the webhook has
// accepted it. So it arrives at least once, always with the same ID, whichever agent crashes. The exception is an event
// that the webhook keeps refusing while it accepts others. Later events overtake it, and in the end it is logged and dropped.
//
// Notifications cannot affect reboots: neither an agent's state machine nor the grant of a slot reads these keys. The URL of
// the webhook may contain a secret, so [Send] keeps it out of its errors.
//
// # Terms
//
//   - A fact is something that is true now and worth a message, such as "web-3 has failed". It is found again in each round.
//   - Its scope is the episode that it belongs to, such as one rollout, or the time until web-3 needs no reboot. A fact is told once
//     in its scope. When the scope ends, the fact is forgotten, and can be told again.
//   - An [Event] is one message. It may tell the facts of several machines.
//   - The ledger of a group has the facts that were told, and the outbox: the events that the webhook has yet to accept.
//   - A rollout has halted if it has failed or is stuck. Unlike one that is over, it can continue.
package notify
