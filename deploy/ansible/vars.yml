---
# What site.yml derives from the inventory. Your own settings belong into the inventory.
coordd_is_member: "{{ 'coordd_members' in group_names }}"

# All members are listed, because three new hosts that listed only each other would begin a second cluster.
coordd_addresses: >-
  {% for name in groups.coordd_members | sort %}
  {{ hostvars[name].coordd_address | default(hostvars[name].ansible_host) | default(name) }}
  {% endfor %}
coordd_hosts: "{{ coordd_addresses.split() | map('regex_replace', '^(.*:.*)$', '[\\1]') }}" # IPv6 needs brackets
coordd_endpoints: "{{ coordd_hosts | map('regex_replace', '^(.+)$', 'https://\\1:2379') }}"

# The environment of a member shows which settings it has started with, even after an interrupted run.
# The checksum leaves out COORDD_JOIN: a member that serves needs no restart for another list.
coordd_checksum_line: "PLAYBOOK_CHECKSUM={{ coordd_settings | default({}) | to_json(sort_keys=true) | checksum }}"

locksmith_defaults:
  store: {endpoints: "{{ coordd_endpoints }}"}
  rollouts: {reboot: true, update: locksmith-apt-upgrade.service}
  triggers: {needrestart: "{{ 'container' not in ansible_facts.virtualization_tech_guest }}"} # a container has no kernel
locksmith_member_defaults:
  health: {units: [coordd.service]}
locksmith_config: >-
  {{ [locksmith_defaults, locksmith_member_defaults if coordd_is_member else {}, locksmith_settings | default({})]
  | combine(recursive=true, list_merge='append_rp') }}

# For commands on a member whose agent may have no settings yet.
locksmith_ctl: locksmithctl --secret-file /etc/coordd/secret --endpoint {{ coordd_endpoints | join(',') }} --output json

locksmith_night_units: [locksmith-night@%s.timer, lock-timer@locksmith-night@%s.service] # %s is the group

# The variables that an inventory may set. The playbook warns of any other that begins with coordd or locksmith.
# Ansible does not merge variables, so the locksmith_settings of a host replace those of "all". To vary one value, use a
# variable of your own, as inventory.yml does with "stage".
coordd_inputs:
  # The address at which the other machines reach a member. The default is ansible_host, or else the host's name.
  - coordd_address
  # true permits packages with a lower version.
  - coordd_allow_downgrade
  # Whether the playbook starts the backup on this member. By default it does so on the first one. It never stops a backup.
  - coordd_backup
  # Variables for backup.env, such as {BACKUP_KEEP: 14d}.
  - coordd_backup_settings
  # The path of the package coordd on your own machine.
  - coordd_package
  # The member's settings as variables, such as {COORDD_ZONE: rack-7}. They cannot change the list of members, the secret or
  # the data directory, or force a new cluster.
  - coordd_settings
  # The patch night of each group, such as {default: {start: "Sun 02:00 Europe/Berlin", length: 4h}}. Set it under "all".
  # start is an OnCalendar= of systemd, and must be quoted. No machine begins later than length after it, by default 4h.
  # A night has no other keys. To end the nights of a group, delete the group here, and run the playbook on all members.
  - locksmith_nights
  # The path of the package locksmith on your own machine.
  - locksmith_package
  # Flags of locksmithctl policy for each group, such as {default: --soak 1h, web: --max 2 --rollouts-only=false}. Set it under
  # "all". Each group begins with --rollouts-only, and without a soak time. A flag that you delete keeps its last value.
  # The run fails if a list of --blackout flags drops a blackout that has not ended. To remove one, first run with --blackout none.
  - locksmith_policies
  # The agent's settings, except strategy, store.endpoints and store.prefix. They are added to locksmith_defaults above.
  - locksmith_settings
  # The options of the update, such as --security. If you delete the variable, the hosts keep its last value, so set it to "".
  - locksmith_upgrade_options
