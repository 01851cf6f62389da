on_member ACCESS
example ACCESS 'coordctl credentials new web-7'
coordctl --credentials shop get /shop/open | has yes
