# The front page, and what a reader tries with its one member.
go() { if [ "$1" = install ]; then GOBIN=$PWD/programs command go -C "$CLONE" "$@"; else command go "$@"; fi; }
mkdir programs
PATH=$PWD/programs:$PATH
example README 'go install' | has 'one at a time'
programs/locksmithctl --version
