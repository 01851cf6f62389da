on_member CERTIFICATES
example CERTIFICATES 'coordctl credentials new'
coordctl put /registry/certified yes
example CERTIFICATES 'coordctl --endpoints' | has /registry/certified
