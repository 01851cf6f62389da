on_member monitoring
example monitoring 'coordctl credentials new alice'
unset DISPLAY WAYLAND_DISPLAY # it opens no browser then
example monitoring 'coordctl --credentials alice console' &
await 'curl -fsS http://127.0.0.1:2378/console/'
token=$(jq -n --arg password "$(<alice/password)" '{name: "alice", $password}' | curl -fsS -d @- http://127.0.0.1:2378/v3/auth/authenticate | jq -r .token)
curl -fsS -H "Authorization: $token" http://127.0.0.1:2378/status/v1 | jq -r '.areas[].summary' | has '3 of 3 voters'
coordctl user delete alice
