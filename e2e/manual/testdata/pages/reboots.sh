on_client REBOOTS --role operator
agent default db-3
example REBOOTS 'locksmithctl policy --max'
locksmithctl lock web-3
example REBOOTS 'locksmithctl unlock'
example REBOOTS 'locksmithctl pause'
example REBOOTS 'locksmithctl policy --window'
locksmithctl history | has 'the migration runs'
