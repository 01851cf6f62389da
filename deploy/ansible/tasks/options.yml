---
- name: Create the directory for the options of updates
  ansible.builtin.file:
    path: /etc/systemd/system/locksmith-apt-upgrade.service.d
    state: directory
    mode: "0755"

- name: Write the options of updates
  ansible.builtin.copy:
    content: |
      # Ansible overwrites this file. Change locksmith_upgrade_options in the inventory.
      [Service]
      Environment={{ ('UPGRADE_OPTIONS=' ~ locksmith_upgrade_options | replace('%', '%%')) | to_json(ensure_ascii=false) }}
    dest: /etc/systemd/system/locksmith-apt-upgrade.service.d/40-ansible.conf
    mode: "0644"

- name: Load the options of updates from all files
  ansible.builtin.systemd:
    name: locksmith-apt-upgrade.service
    daemon_reload: true
  register: locksmith_upgrade_unit
  no_log: true # the address of a proxy may have a password

- name: Refuse a file of the host that drops --security
  ansible.builtin.fail:
    msg: A drop-in of the host replaces UPGRADE_OPTIONS, and lacks --security. 'systemctl cat locksmith-apt-upgrade' shows which.
  when:
    - not ansible_check_mode
    - "'--security' in locksmith_upgrade_options and '--security' not in locksmith_upgrade_unit.status.Environment"
