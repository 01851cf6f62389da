on_client jobs --lock-prefix report/
mkdir -p jobs-bin
printf '#!/bin/sh\necho "$COORDD_DUE" >>due\necho The report is sent.\n' >jobs-bin/report
chmod +x jobs-bin/report
PATH=$PWD/jobs-bin:$PATH
hostname web1
example jobs 'coordctl run'
hostname host1
has T02:00:00+0 <due
example jobs 'coordctl jobs
'
run_report() { coordctl run --lock report --schedule '02:00 Europe/Berlin' -- "$@" || true; }
coordctl jobs forget report
run_report false
example jobs 'coordctl jobs retry'
coordctl jobs forget report
hostname web1
mkfifo report-begun
run_report sh -c 'echo >report-begun; exec sleep 600' &
hung=$!
cat report-begun
hostname host1
example jobs 'coordctl jobs cancel'
wait $hung
example jobs 'coordctl jobs forget'
