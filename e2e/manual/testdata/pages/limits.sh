on_member LIMITS
coordctl put /teams/a/key value
example LIMITS 'coordctl du' | has /teams/a/
