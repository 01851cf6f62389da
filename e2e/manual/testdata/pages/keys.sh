says keys '--prefix /app/'
as_root credentials new app --prefix /app/ # the history shows this name
export COORDD_CREDENTIALS=$PWD/app
begin=$(date +%FT%T.%3N) # an earlier page may have compacted the history
example keys 'coordctl put /app/color'
example keys 'coordctl get /app/ --prefix'
example keys 'coordctl del'
example keys 'printf'
coordctl history /app/color >history.log
has '  app  4 bytes' <history.log
has '  + blue' <history.log
example keys 'lease='
example keys 'coordctl watch' 1h=$begin &
await 'grep -A2 -x DELETE "$OUTPUTS"/keys.sh-* | wc -l | grep -x 3'
