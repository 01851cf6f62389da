package keysv2

import (
	"context"
	"encoding/json"
	"expvar"
	"net/http"
	"time"
)

// newStats returns the counters of this member's requests since its start, with etcd's names. There is no count of
// expired nodes.
func newStats() *expvar.Map {
	stats := new(expvar.Map)
	stats.Add("watchers", 0)
	for _, action := range []string{actionGet, actionSet, actionDelete, actionUpdate, actionCreate, actionCompareAndSwap, actionCompareAndDelete} {
		stats.Add(statOf(action, true), 0)
		stats.Add(statOf(action, false), 0)
	}
	return stats
}

func statOf(action string, ok bool) string {
	if action == actionGet || action == actionSet {
		action += "s"
	}
	if ok {
		return action + "Success"
	}
	return action + "Fail"
}

func (c *call) count(ok bool) { c.stats.Add(statOf(c.q.action(), ok), 1) }

type selfStats struct {
	Name       string            `json:"name"`
	ID         string            `json:"id"`
	State      string            `json:"state"`
	StartTime  time.Time         `json:"startTime"`
	LeaderInfo map[string]string `json:"leaderInfo"`
}

// answerStats answers with this member's own statistics, if the caller may list the members.
func (h *Handler) answerStats(ctx context.Context, r *http.Request) (int, any, error) {
	members, err := h.members(ctx)
	if err != nil {
		return 0, nil, err
	}
	now, id := h.cfg.Node.Status(), hex(h.cfg.MemberID)
	switch r.PathValue("of") {
	case "store":
		return http.StatusOK, json.RawMessage(h.stats.String()), nil
	case "self":
		s := selfStats{ID: id, State: "StateFollower", StartTime: h.started, LeaderInfo: map[string]string{"leader": hex(now.Leader)}}
		if now.IsLeader() {
			s.State = "StateLeader"
		}
		for _, m := range members {
			if m.ID == id {
				s.Name = m.Name
			}
		}
		return http.StatusOK, s, nil
	case "leader":
		if !now.IsLeader() {
			return 0, nil, httpError{http.StatusForbidden, "not current leader"}
		}
		return http.StatusOK, map[string]any{"leader": id, "followers": struct{}{}}, nil
	}
	return http.StatusNotFound, "404 page not found\n", nil
}
