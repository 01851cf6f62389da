# The examples for secrets, users and roles. The reader is root on a member, and types the same password at each question.
help 'coordctl secret new /etc/*'
coordd --secret-file /etc/coordd/secret
await 'coordctl endpoint health'
passwords=$'secret\nsecret'
pwgen() { echo aiK7ohqu3Eiph1Ahgh4u; }

help 'coordctl user add root' <<<"$passwords"
help 'coordctl auth enable'
help 'coordctl auth status' | has true
help '*coordctl user add *' <<<"$passwords"
help '*coordctl user passwd *' <<<"$passwords"
help 'coordctl role add *'
coordctl role add writers
help 'coordctl role grant-permission *'
help 'coordctl role get *' | has /config/
help 'coordctl role list' | has readers
help 'coordctl user grant-role *'
help 'coordctl user get *' | has readers
help 'coordctl user list' | has alice
help 'coordctl role revoke-permission *'
help 'coordctl user revoke-role *'
help 'coordctl role delete *'
help 'coordctl user delete *'

coordctl credentials new alice --role operator
help 'coordctl credentials new *'
help 'coordctl credentials *'
help 'coordctl role reset *'
export DISPLAY='' BROWSER=true
help 'coordctl *console*' until 'curl -fsSL "$(grep -om1 "http://127.0.0.1[^ ]*" try.log)"'

help 'coordctl secret switch'
help 'coordctl secret status*'
help '*coordctl secret new -*'
help 'coordctl secret ca *'
grep -c BEGIN ca.pem | has 2
help 'coordctl --user root auth disable' <<<"$passwords"
