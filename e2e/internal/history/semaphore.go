package history

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Semaphore checks the semaphore whose queue, holders and limit are below path. The holders' keys contain the slots that they
// were granted. It reports every grant beyond the limit or of an occupied slot, and attempts that never stop waiting or holding.
// It does not check the order: a waiter may pass others that do not answer, and the history does not tell who answers.
func Semaphore(events []Event, path string) []string {
	return checkGrants(events, path, func(id string, holding, store map[string]string) error {
		limit, err := strconv.Atoi(store[path+"/limit"])
		if err != nil {
			return fmt.Errorf("is granted without a limit: %w", err)
		}
		granted, err := slotsOf(holding[id])
		sum := 0
		for other, value := range holding {
			held, _ := slotsOf(value) // checked at its own grant
			sum += len(held)
			if other != id && slices.ContainsFunc(held, func(slot int64) bool { return slices.Contains(granted, slot) }) {
				return fmt.Errorf("is granted slots %v, and %s has %v already", granted, other, held)
			}
		}
		if sum > limit {
			return fmt.Errorf("is granted slots %v, which makes %d of %d", granted, sum, limit)
		}
		return err
	})
}

// slotsOf returns the slots in a holder's value, such as 0, 1, 2 and 7 for "0-2,7".
func slotsOf(value string) (slots []int64, err error) {
	var holder struct{ Slots string }
	if err := json.Unmarshal([]byte(value), &holder); err != nil {
		return nil, err
	}
	for part := range strings.SplitSeq(holder.Slots, ",") {
		var first, last int64
		if _, err := fmt.Sscanf(part+"-"+part, "%d-%d", &first, &last); err != nil || last < first { // "7" reads as "7-7"
			return nil, fmt.Errorf("no slots: %q", holder.Slots)
		}
		for slot := first; slot <= last; slot++ {
			slots = append(slots, slot)
		}
	}
	return slots, nil
}

// Election checks the election whose candidates and leader are below path. It reports every second leader, and candidates and
// leaders that never end. As for a semaphore, it does not check the order.
func Election(events []Event, path string) []string {
	return checkGrants(events, path, func(_ string, holding, _ map[string]string) error {
		if len(holding) > 1 {
			return errors.New("leads beside others: " + list(holding))
		}
		return nil
	})
}

// checkGrants replays the keys below a path. After each revision that puts the key of a holder, it calls check with the
// holder's attempt, the values of all holders by attempt, and all values by key.
func checkGrants(events []Event, path string, check func(id string, holding, store map[string]string) error) []string {
	var wrong violations
	store := map[string]string{}
	events = slices.DeleteFunc(slices.Clone(events), func(ev Event) bool { return !strings.HasPrefix(ev.Key, path+"/") })
	for _, changes := range revisions(events) {
		apply(store, changes)
		for _, ev := range changes {
			holding := attempts(store, path+"/h/")
			id := strings.TrimPrefix(ev.Key, path+"/h/")
			if _, granted := holding[id]; !granted {
				continue
			}
			if _, waits := store[path+"/q/"+id]; waits {
				wrong.add(ev.Revision, "%s was granted and still waits", id)
			}
			if err := check(id, holding, store); err != nil {
				wrong.add(ev.Revision, "%s %v", id, err)
			}
		}
	}
	if waiting := attempts(store, path+"/q/"); len(waiting) > 0 {
		wrong = append(wrong, "waiting forever: "+list(waiting))
	}
	if holding := attempts(store, path+"/h/"); len(holding) > 0 {
		wrong = append(wrong, "holding forever: "+list(holding))
	}
	return wrong
}

// attempts returns the values of the attempts in a directory, by ID. It omits the keys below an attempt's own key.
func attempts(store map[string]string, dir string) map[string]string {
	found := map[string]string{}
	for key, value := range store {
		if id, ok := strings.CutPrefix(key, dir); ok && !strings.Contains(id, "/") {
			found[id] = value
		}
	}
	return found
}
