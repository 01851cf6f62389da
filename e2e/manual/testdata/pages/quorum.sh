on_client QUORUM --role operator
example QUORUM '$ locksmithctl members' | has 'no machine claims n'
example QUORUM 'locksmithctl members external' MEMBER=n1
example QUORUM 'locksmithctl members claim' MEMBER=n1 ID=db-1
example QUORUM 'locksmithctl members require'
locksmithctl members | has db-1
example QUORUM 'locksmithctl members forget' MEMBER=n1

# The page's goal is a claim for every voter.
locksmithctl members external n1 n2 n3
