on_client COMPATIBILITY --prefix foo
cd "$COORDD_CREDENTIALS"
example COMPATIBILITY 'token='
example COMPATIBILITY 'api /v3' | has revision
coordctl get foo | has bar
