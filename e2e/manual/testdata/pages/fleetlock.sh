on_member FLEETLOCK
example FLEETLOCK 'coordctl user add fleetlock'
coordctl user get fleetlock | has reboots

# The comments of the example show the answers, up to "…".
example FLEETLOCK 'coordctl secret ca' FILE=/run/tokens | sed 's/"value":".*/"value":"…/' >answers
text FLEETLOCK 'coordctl secret ca' | sed -n 's/.* # //p' | diff - answers
