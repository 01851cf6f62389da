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

# The variables that an inventory may set.
coordd_inputs:
  - coordd_address
  - coordd_allow_downgrade
  - coordd_backup
  - coordd_backup_settings
  - coordd_package
  - coordd_settings
  - locksmith_nights
  - locksmith_package
  - locksmith_policies
  - locksmith_settings
  - locksmith_upgrade_options
