on_member ACCESS
example ACCESS 'coordctl credentials new web-7'
coordctl --credentials shop get /shop/open | has yes
coordctl role grant-permission reboots readwrite --prefix locksmith/ 2>&1 | has 'built-in role'
example ACCESS 'coordctl role reset' | has 'Revoked readwrite'
