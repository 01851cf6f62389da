---
# This comes first, because a misspelled name would stay in the file, and keep the backup from starting.
- name: Check the names of the backup's settings
  ansible.builtin.command:
    argv: "{{ ['coordd', '__check-backup', '/etc/coordd/backup.env'] + (coordd_backup_settings | default({}) | list) }}"
  changed_when: false

- name: Write the backup's settings
  ansible.builtin.lineinfile:
    path: /etc/coordd/backup.env
    regexp: ^{{ item.key }}=
    line: "{{ item.key }}={{ item.value }}"
  loop: "{{ {'COORDCTL_ENDPOINTS': coordd_endpoints | join(',')} | combine(coordd_backup_settings | default({})) | dict2items }}"
  register: coordd_backup_file
  no_log: true # the file may have a password
  diff: false

- name: Run the backup
  ansible.builtin.systemd:
    name: coordd-backup
    enabled: true
    state: "{{ 'restarted' if coordd_backup_file.changed else 'started' }}"

- name: Wait until the backup is complete
  ansible.builtin.shell: coordctl status backup --write-out json && systemctl is-active --quiet coordd-backup
  register: coordd_backup_status
  until: coordd_backup_status is succeeded and (coordd_backup_status.stdout | from_json).areas[0].state == 'ok'
  retries: 36
  delay: 5
  changed_when: false
  when: not ansible_check_mode
