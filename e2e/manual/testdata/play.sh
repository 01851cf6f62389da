# The targets of make on the front page. The programs are built already, and CI runs make test itself.
make() {
	case $1 in
	demo) command make -C "$CLONE" MAKE=true demo ;;
	test) command make -C "$CLONE" --dry-run test CACHE=off ;;
	play)
		DISPLAY='' BROWSER=true command make -C "$CLONE" MAKE=true play >play.log 2>&1 &
		await 'grep -q http://127.0.0.1 play.log'
		;;
	esac
}
example README 'make play'
curl -fsS "$(grep -om1 'http://127.0.0.1[^ ]*' play.log)" | has '<title>'
example README 'make test' | has ' test -count=1'
example README 'make demo' >demo.log || { cat demo.log; exit 1; }
has 'the file refuses its old token' <demo.log
has canary <demo.log
