# The front page. pages/clients.sh runs its Go code, and play.sh its targets of make.
go() { if [ "$1" = install ]; then GOBIN=$PWD/programs command go -C "$CLONE" "$@"; else command go "$@"; fi; }
mkdir programs
PATH=$PWD/programs:$PATH
example README 'go install'
programs/locksmithctl --version
example README 'coordctl run --lock report'

# Each holder gets a higher token than the one before.
for _ in 1 2; do coordctl run --lock report -- printenv COORDD_TOKEN; done | sort -cu -t: -k5n
