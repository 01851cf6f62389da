# During a move, this machine's member gets the secret, and the other member does not have it yet.
addresses 10.0.0.1 10.0.0.2
C=a=http://10.0.0.1:2380,b=http://10.0.0.2:2380
export COORDCTL_ENDPOINTS=10.0.0.1:2379 LOCKSMITHCTL_ENDPOINT=https://10.0.0.1:2379
member a 1 --allow-open
member b 2 --allow-open
await 'coordctl endpoint health --cluster'

# The commands find the secret, keep TLS, and name the first step.
coordctl secret new /etc/coordd/secret
for line in 'coordctl --command-timeout 200ms '{'secret status','endpoint health','console --no-browser'} 'locksmithctl --timeout 200ms status'; do
	await "! $line >said.log 2>&1 && has 'uses /etc/coordd/secret, but the store at 10.0.0.1:2379 has no secret' <said.log"
	has 'step 1' <said.log
done
stop
member a 1 --secret-file /etc/coordd/secret --allow-plain
member b 2

# healthy [FLAG]...: coordctl reaches both members, and keeps TLS where it can.
healthy() {
	await "coordctl endpoint health --cluster --command-timeout 5s $*"
	has 'https://10.0.0.1:2379 is healthy' <await.log
	has 'http://10.0.0.2:2379 is healthy' <await.log
}
healthy
for line in 'endpoint status' 'endpoint hashkv' defrag; do
	await "coordctl --secret-file /etc/coordd/secret --command-timeout 30s $line --cluster | has http://10.0.0.2:2379"
done

# The member without the secret gets no password, even if it asks for one.
coordctl credentials new admin --role root
coordctl auth enable --force
healthy --credentials admin
await '{ ! coordctl --credentials admin --command-timeout 5s endpoint hashkv --cluster; } 2>&1 | has "has sent it no password"'
