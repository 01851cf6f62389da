---
# Ansible has no module that warns. A failure that is ignored stands out, and the recap counts it.
# This task comes first, because later ones add variables with these prefixes.
- name: Warn of unknown variables
  ansible.builtin.fail:
    msg: "Warning: the playbook ignores {{ unknown | join(', ') }}. It knows only {{ coordd_inputs | join(', ') }}."
  vars:
    unknown: "{{ hostvars[inventory_hostname] | select('match', '(?i)coordd|locksmith') | difference(coordd_inputs) | sort }}"
  when: unknown != []
  ignore_errors: true # noqa: ignore-errors

- name: Check the inventory
  ansible.builtin.assert:
    that:
      - ansible_facts.pkg_mgr == 'apt'
      - groups.coordd_members | length >= 3
      - coordd_hosts | unique | length == groups.coordd_members | length
      - coordd_settings | default({}) | reject('match', '(COORDD_|GO)[A-Z0-9_]+$') | list == []
      - coordd_settings | default({}) | select('search', '_(JOIN|INITIAL_CLUSTER|SECRET_FILE|CONFIG_FILE|DATA_DIR|WAL_DIR)$') | list == []
      - coordd_settings | default({}) | select('search', '_(FORCE_NEW_CLUSTER|REBUILD_FROM_PEERS|ALLOW_PLAIN)$') | list == []
      - locksmith_config.strategy is undefined
      - locksmith_config.store.prefix is undefined
      - locksmith_config.store.endpoints == coordd_endpoints
      - locksmith_upgrade_options | default('') is string
      - locksmith_nights | default({}) is mapping
      - locksmith_nights | default({}) | reject('match', '[A-Za-z0-9_.-]+$') | list == []
      - (locksmith_nights | default({})).values() | rejectattr('start', 'string') | list == []
      - (locksmith_nights | default({})).values() | map('list') | flatten | difference(['start', 'length']) == []
    fail_msg: The playbook does not support this host or inventory. docs/guides/ansible.md says what it needs.
    quiet: true

- name: Refuse a policy or a night that would apply to no host
  ansible.builtin.fail:
    msg: "{{ item }} names groups that no host has as machine.group: {{ unknown | join(', ') }}."
  vars:
    fleet: "{{ groups.coordd_members | union(groups.locksmith_agents | default([])) }}"
    known: "{{ fleet | map('extract', hostvars) | map(attribute='locksmith_settings.machine.group', default='default') }}"
    unknown: "{{ lookup('vars', item, default={}) | list | difference(known) }}"
  loop: [locksmith_policies, locksmith_nights]
  run_once: true
  when: unknown != []

- name: Refuse clones
  ansible.builtin.fail:
    msg: >-
      These hosts share their /etc/machine-id with another host: {{ clones | join(', ') }}.
      On each copy, delete /var/lib/dbus/machine-id, empty /etc/machine-id, and reboot.
  vars:
    ids: "{{ ansible_play_hosts | map('extract', hostvars, ['ansible_facts', 'machine_id']) }}"
    clones: "{{ ansible_play_hosts | zip(ids) | groupby('1') | map('last') | selectattr('1', 'defined') | flatten(1) | map('first') }}"
  run_once: true
  when: clones != []

- name: Inspect the host
  ansible.builtin.command:
    cmd: sh
    stdin: "{{ lookup('file', 'inspect.sh') }}"
  register: coordd_traits
  check_mode: false
  changed_when: false

- name: Refuse a member whose settings would be lost
  ansible.builtin.fail:
    msg: coordd was set up by hand on {{ inventory_hostname }}. See docs/guides/ansible.md for how to take over a cluster.
  when: coordd_is_member and 'unmanaged' in coordd_traits.stdout_lines

- name: Refuse a member that somebody may be repairing
  ansible.builtin.fail:
    msg: >-
      coordd was stopped by hand on {{ inventory_hostname }}.
      When that work is done, run 'systemctl start --no-block coordd' there, or take the host out of coordd_members.
  when: coordd_is_member and 'stopped' in coordd_traits.stdout_lines

- name: Inspect the cluster
  run_once: true
  block:
    # Delegation also reaches the members that --limit leaves out.
    - name: Look for the secret and the store on all members
      ansible.builtin.stat:
        path: "{{ item[1] }}"
        follow: true
        get_checksum: "{{ item[1] == '/etc/coordd/secret' }}"
      delegate_to: "{{ item[0] }}"
      loop: "{{ groups.coordd_members | product(['/etc/coordd/secret', '/var/lib/coordd/member/snap/db']) }}"
      register: coordd_files
      ignore_unreachable: true
      ignore_errors: true # a member without an answer counts as absent

    - name: Note what the hosts have
      ansible.builtin.set_fact:
        coordd_secret_holders: "{{ secrets | map(attribute='item.0') }}"
        coordd_secret_versions: "{{ secrets | map(attribute='stat.checksum') | unique }}"
        coordd_has_store: "{{ found | length > secrets | length }}"
        coordd_absent: "{{ groups.coordd_members | difference(ansible_play_hosts) | union(silent) | sort }}"
        coordd_with_data: "{{ traits | selectattr('1', 'contains', 'data') | map('first') }}"
        coordd_used: "{{ traits | selectattr('1', 'contains', 'used') | map('first') }}"
      vars:
        silent: "{{ coordd_files.results | rejectattr('stat', 'defined') | map(attribute='item.0') }}"
        found: "{{ coordd_files.results | selectattr('stat', 'defined') | selectattr('stat.exists') }}"
        secrets: "{{ found | selectattr('item.1', 'eq', '/etc/coordd/secret') }}"
        traits: "{{ ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, ['coordd_traits', 'stdout_lines'])) }}"

    - name: Refuse members with different secrets
      ansible.builtin.fail:
        msg: >-
          /etc/coordd/secret differs between {{ coordd_secret_holders | join(', ') }}.
          Run 'coordctl secret status' on a member, and copy the right file to the others.
      when: coordd_secret_versions | length > 1

    - name: Refuse a new cluster without all members
      ansible.builtin.fail:
        msg: >-
          The members that answer have no secret or no store. A new cluster needs all members,
          but these have failed, are unreachable or are outside of --limit: {{ coordd_absent | join(', ') }}.
      when:
        - coordd_secret_holders == [] or not coordd_has_store
        - coordd_absent != []

    - name: Refuse a new secret beside an earlier cluster
      ansible.builtin.fail:
        msg: >-
          No member has a secret, but an earlier cluster has left files on {{ coordd_with_data | union(coordd_used) | join(', ') }}.
          Put /etc/coordd/secret back on a member.
      when:
        - coordd_secret_holders == []
        - coordd_with_data + coordd_used != []
