# During a move, this machine's member has the secret, and the other member does not have it yet.
addresses 10.0.0.1 10.0.0.2
C=a=http://10.0.0.1:2380,b=http://10.0.0.2:2380
export COORDCTL_ENDPOINTS=10.0.0.1:2379
member a 1 --data-dir /var/lib/coordd
member b 2
await 'coordctl endpoint health --cluster'
stop
coordctl secret new /etc/coordd/secret
member a 1 --data-dir /var/lib/coordd --secret-file /etc/coordd/secret --allow-plain
member b 2

# coordctl finds the secret, and gives it up to reach all members.
await 'coordctl endpoint health --cluster --command-timeout 5s'
has '10.0.0.2:2379 is healthy' <await.log

# keeps_tls [FLAG]...: coordctl lists the members, and does not call the one without the secret in plain text.
keeps_tls() {
	await "{ coordctl endpoint health --cluster --command-timeout 2s $* || true; } 2>&1 | tee health.log | has 10.0.0.2:2379"
	has '10.0.0.2:2379 is unhealthy' <health.log
}

# It never gives up a secret that the operator has named, or that of a machine which was protected once.
keeps_tls --secret-file /etc/coordd/secret
COORDCTL_SECRET_FILE=/etc/coordd/secret keeps_tls
touch /var/lib/coordd/member/protected
keeps_tls
