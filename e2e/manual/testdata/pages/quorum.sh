on_client quorum --role operator
example quorum 'locksmithctl members
'
agent db c988d2509fdf4cdcbed39037c56406fb
example quorum 'locksmithctl members claim n1 '
example quorum 'locksmithctl members external'
example quorum 'locksmithctl members require'
agent db 5d0f7b1c2e3a4b6c8d9e0f1a2b3c4d5e
example quorum 'locksmithctl members claim n1/'
locksmithctl members | has 5d0f7b1c2e3a4b6c8d9e0f1a2b3c4d5e
[ "$(locksmithctl members -o json | jq '[.members[].claims[] | select(.machine)] | length')" = 1 ]
locksmithctl members forget n1

# The page's goal is a claim for every voter.
locksmithctl members external n1
