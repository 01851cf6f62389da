package webapi_test

import (
	"net/http"
	"testing"
)

func TestRoutesKeepTheStopsOfAColleague(t *testing.T) {
	t.Parallel()
	const holidays, audit = `"2090-12-20..2091-01-02 UTC holidays"`, `"2090-03-01..2090-03-02 UTC audit"`
	for name, steps := range map[string][]step{
		"a pause without a group": {
			{`pause {"reason":"a storm"}`, http.StatusBadRequest, "continue rebooting: web"},
			{`GET plan?group=default`, http.StatusOK, "a storm"},
			{`pause {"group":"default","reason":"a storm"}`, http.StatusOK, `"groups":["web"]`},
			{`pause {"cluster":true,"reason":"a storm"}`, http.StatusOK, ""},
		},
		"a joined pause": {
			{`pause {"group":"web","reason":"a storm"}`, http.StatusOK, ""},
			{`pause {"group":"web","reason":"a flood"}`, http.StatusOK, ""},
			{`resume {"group":"web"}`, http.StatusConflict, `{"code":6,"message":"this would end more than one pause: it is paused by 127.0.0.1: a flood; also`},
			{`resume {"group":"web","force":true}`, http.StatusOK, "a storm"},
		},
		"a hold": {
			{`hold {"group":"web","machine":"web-2","for":"7d","reason":"a migration"}`, http.StatusOK, ""},
			{`hold {"group":"web","machine":"web-2","for":"1h","reason":"r"}`, http.StatusConflict, "a migration"},
			{`hold {"group":"web","machine":"id-2","for":"1h","reason":"r","force":true,"keep_longer":false}`, http.StatusConflict, "a migration"},
			{`hold {"group":"web","machine":"web-3","for":"1h","reason":"r"}`, http.StatusOK, ""},
			{`unhold {"group":"web","machine":"web-2"}`, http.StatusOK, "a migration"},
			{`hold {"group":"web","machine":"web-2","for":"1h","reason":"r"}`, http.StatusOK, ""},
		},
		"a blackout": {
			{`set-schedule {"group":"web","blackouts":[` + holidays + `]}`, http.StatusOK, ""},
			{`set-schedule {"group":"web","blackouts":[` + audit + `]}`, http.StatusConflict, "holidays"},
			{`set-schedule {"group":"web","blackouts":["soon"]}`, http.StatusBadRequest, "FROM..TO"},
			{`set-schedule {"group":"web","blackouts":[` + audit + `,` + holidays + `]}`, http.StatusOK, "audit"},
			{`set-schedule {"group":"web","blackouts":[]}`, http.StatusOK, "Not in the new policy"},
		},
		"a pause behind a closed window": {
			{`pause {"group":"web","reason":"a storm"}`, http.StatusOK, ""},
			{`GET explain?group=web&machine=web-3`, http.StatusOK, `"code":"paused"`},
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := start(t, nil)
			m.fill(t)
			m.do(t, steps...)
		})
	}
}
