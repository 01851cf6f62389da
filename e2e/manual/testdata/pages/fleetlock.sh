on_member FLEETLOCK
example FLEETLOCK 'coordctl user add fleetlock'
coordctl user get fleetlock | has reboots
