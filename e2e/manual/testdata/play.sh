# The two commands of the front page. The programs are built already.
make() {
	if [ "$1" = demo ]; then
		command make -C "$CLONE" MAKE=true demo
	else
		DISPLAY='' BROWSER=true command make -C "$CLONE" MAKE=true "$@" >play.log 2>&1 &
		await 'grep -q http://127.0.0.1 play.log'
	fi
}
example README 'make play' | has canary
curl -fsS "$(grep -om1 'http://127.0.0.1[^ ]*' play.log)" | has '<title>'
