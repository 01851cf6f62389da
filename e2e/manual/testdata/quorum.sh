coordd
await 'coordctl endpoint health'
export LOCKSMITHCTL_TIMEOUT=2m
example QUORUM '$ locksmithctl members' | has 'no machine claims default'
example QUORUM 'locksmithctl members external' MEMBER=default
example QUORUM 'locksmithctl members claim' MEMBER=default ID=db-1
example QUORUM 'locksmithctl members require'
locksmithctl members | has db-1
example QUORUM 'locksmithctl members forget' MEMBER=default
