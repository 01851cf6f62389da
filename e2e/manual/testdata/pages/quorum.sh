on_client quorum --role operator
example quorum 'locksmithctl members
'
agent db c988d2509fdf4cdcbed39037c56406fb
example quorum 'locksmithctl members claim'
example quorum 'locksmithctl members external'
example quorum 'locksmithctl members require'
example quorum 'locksmithctl pause --cluster'
locksmithctl members | has c988d2509fdf4cdcbed39037c56406fb
locksmithctl resume --cluster
locksmithctl members forget n1

# The page's goal is a claim for every voter.
locksmithctl members external n1
