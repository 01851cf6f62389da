mkdir /etc/coordd
coordctl secret new /etc/coordd/secret # from another tutorial
unset -f coordd # the page starts it in the background
example first-election 'coordd 2>'
text first-election 'package main' >main.go

# Without a network, the clone's go.mod stands in for what go mod tidy would write.
export GOFLAGS="$GOFLAGS -mod=mod '-ldflags=-s -w'" GOPROXY=off GONOSUMDB='*'
go() {
	case "$1 ${2:-}" in
	'mod init') sed '1s/.*/module scheduler/' "$CLONE/go.mod" >go.mod ;;
	'mod tidy') cp "$CLONE/go.sum" . ;;
	*) command go "$@" ;;
	esac
}
example first-election 'go mod init'

await 'coordctl endpoint health'
example first-election './scheduler one'
await 'grep one leaders.log'
example first-election './scheduler two'
await 'coordctl locks | has waiting'
example first-election 'cat leaders.log'
disown $ONE # or the shell reports its end in the output of a later command
example first-election 'kill -KILL'
await 'grep two leaders.log'
example first-election 'tail'
example first-election 'kill $TWO'
example first-election 'kill %coordd'
