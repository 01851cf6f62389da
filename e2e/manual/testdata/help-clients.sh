# The examples for keys and locks, each with the least credentials.
one_machine
mount -t tmpfs tmpfs /usr/local/sbin
PATH=/usr/local/sbin:$PATH
for program in backup make report simulate run-load start-service systemctl; do
	printf '#!/bin/sh\necho "ran %s"\n' $program >/usr/local/sbin/$program
	chmod +x /usr/local/sbin/$program
done

use_credentials --prefix greeting --prefix certificate --prefix offset
help 'coordctl txn *' | has SUCCESS
help 'coordctl put greeting *'
help 'coordctl put offset *'
echo text >server.pem
help 'coordctl put certificate *'
sleep 2
help 'coordctl get greeting*' 10=1 minutes=second | has hello
help 'coordctl watch greeting' until 'coordctl put greeting hello && printed PUT'
help 'coordctl del greeting' | has 1

use_credentials --prefix a --prefix b --prefix c --prefix d --prefix e
help 'coordctl get a f' | has certificate
help 'coordctl del --range a f' | has 1

use_credentials --prefix /services/ --prefix /jobs/
help 'coordctl lease grant *' | has granted
lease=$(coordctl lease grant 1h | cut -d' ' -f2)
help 'coordctl put --lease *' 694d7c1cbd2c8a0a=$lease
help 'coordctl get --prefix *'
help 'coordctl lease keep-alive 6*' 694d7c1cbd2c8a0a=$lease until 'printed keepalived'
help 'coordctl lease list*' | has "$lease"
help 'coordctl lease * --* 6*' 694d7c1cbd2c8a0a=$lease
help 'coordctl lease revoke *' 694d7c1cbd2c8a0a=$lease
help 'coordctl watch --prefix /services/ *' 1200=2 until 'printed mod_revision'
help 'coordctl watch -i' until 'coordctl put /services/web/2 up && printed PUT' < <(echo 'watch --prefix /services/' && sleep infinity)
help 'coordctl del --prefix *' | has 1

use_credentials --prefix /config/
coordctl put /config/limit 10
help 'coordctl history *'
help 'coordctl watch * --since *' until 'printed /config/limit'
help 'coordctl watch * -- systemctl *' until 'coordctl put /config/limit 20 && printed "ran systemctl"'
sleep 2
help 'coordctl undo * --to *' 2026-12-22T10:00=now 10=1 minutes=second
help 'coordctl epoch'
help 'coordctl fence schema *' | has coordd_fence

# hold NAME ARGUMENT...: starts coordctl in the background, and waits until it holds or leads.
hold() {
	coordctl "${@:2}" >>holders.log 2>&1 &
	await "coordctl locks $1 | grep -E 'holding|leading'"
}

use_credentials --lock-prefix nightly-backup
help 'coordctl *lock nightly-backup *' bin=sbin | has 'ran backup'
hold nightly-backup lock nightly-backup --ttl 600
help 'coordctl locks' | has holding
help 'coordctl locks nightly-backup *' | has nightly-backup
help 'coordctl locks ask nightly-backup *'
coordctl() { script -qec "coordctl ${*@Q}" /dev/null <<<yes; } # it asks on a terminal
help 'coordctl locks break nightly-backup *'
unset -f coordctl

use_credentials --lock-prefix maintenance --lock-prefix inventory --lock-prefix report
help 'coordctl lock maintenance *' until 'printed maintenance'
help 'coordctl lock inventory *' until 'printed inventory'
help 'coordctl run * -- report*' | has 'ran report'
help 'coordctl jobs' | has succeeded
help 'coordctl jobs report *' | has Europe/Berlin
help 'coordctl jobs forget *' | has Forgot
coordctl run --lock report --schedule 2020-01-01 -- false || true
help 'coordctl jobs retry *' | has 'open again'
help 'coordctl jobs cancel *' | has Cancelled
hold report lock report --ttl 600
key=$(coordctl get --prefix /coordd/locks/report/q/w/ --keys-only)
help 'coordctl locks break /coordd/*' 0123456789abcdef0123456789abcdef=${key##*/}

use_credentials --lock-prefix builders --lock-prefix licences
help 'coordctl semaphore limit builders *'
help 'coordctl semaphore limit builders' | has 8
help 'coordctl * builders * -- make*' | has 'ran make'
help 'coordctl semaphore acquire licences * -- *' | has 'ran simulate'
help 'coordctl semaphore acquire licences *' until 'coordctl locks licences | has "by hand"'
hold builders semaphore acquire builders --ttl 600
help 'coordctl semaphore status *'
help 'coordctl locks * --watch' until 'printed builders'
help 'coordctl locks break --kind semaphore *'

use_credentials --lock-prefix scheduler
help 'coordctl elect *:9000' until 'printed 10.0.0.7:9000'
hold scheduler elect scheduler first
help 'coordctl elect --listen *' until 'printed first'
help 'coordctl locks ask scheduler *'

use_credentials --lock-prefix upgrade --lock-prefix start --lock-prefix load-test --lock-prefix index
help 'coordctl barrier hold *'; coordctl barrier release upgrade
coordctl barrier hold upgrade
help 'coordctl barrier release *'
help 'coordctl barrier wait *'
help 'coordctl barrier enter *' 3=1 10=1
help 'coordctl latch set *'
help 'coordctl latch count*'
help 'coordctl locks --kind latch' | has index
help 'coordctl latch wait *'
help 'coordctl latch delete *'

# These need no cluster. Functions stand in for the commands of PowerShell.
unset COORDD_CREDENTIALS
help 'coordctl version'
help 'coordctl options'
HOME=$PWD fpath=(. .)
mkdir -p /etc/bash_completion.d ~/.config/fish/completions
Out-String() { cat; }
Invoke-Expression() { has Register-ArgumentCompleter; }
help '*coordctl completion *'
export DISPLAY='' BROWSER=true
help 'coordctl play*' until 'printed http://127.0.0.1'
