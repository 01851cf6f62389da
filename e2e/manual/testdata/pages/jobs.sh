on_client JOBS --lock-prefix report/
mkdir -p jobs-bin
printf '#!/bin/sh\necho "due $COORDD_DUE"\n' >jobs-bin/report
chmod +x jobs-bin/report
PATH=$PWD/jobs-bin:$PATH
example JOBS 'coordctl run' | has T02:00:00+0
example JOBS '$ coordctl jobs' | has succeeded
example JOBS 'coordctl jobs forget' | has Forgot
