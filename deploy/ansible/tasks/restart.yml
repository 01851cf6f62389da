---
- name: Ask whether the member runs the installed program with these settings
  ansible.builtin.shell: |
    process=/proc/$(systemctl show --value --property MainPID coordd)
    if systemctl is-failed --quiet lock-restart@coordd; then
      echo failed
    elif test $process/exe -ef /usr/bin/coordd && grep -qzx {{ coordd_checksum_line }} $process/environ; then
      echo current
    else
      echo outdated
    fi
  register: coordd_process
  check_mode: false
  changed_when: false

# After a failed restart, the next restart may be the repair. lock-restart@ itself protects the quorum.
- name: Wait until all members are healthy, before a restart and after a start
  ansible.builtin.command: coordctl status members
  register: coordd_health
  until: coordd_health is succeeded
  retries: 24
  delay: 5
  changed_when: false
  when:
    - not ansible_check_mode
    - coordd_process.stdout == 'outdated' or coordd_unit.status.ActiveState != 'active'

- name: Configure the member
  ansible.builtin.import_tasks: settings.yml

- name: Restart the member
  when: coordd_process.stdout != 'current'
  block:
    - name: Limit the wait for a turn
      ansible.builtin.copy:
        content: |
          LOCKSMITHCTL_WAIT=5m
        dest: /etc/locksmith/restart-coordd.env
        mode: "0644"
        force: false

    - name: Restart the member in its turn
      ansible.builtin.systemd:
        name: lock-restart@coordd
        state: restarted
  rescue:
    - name: Say why the restart has failed
      ansible.builtin.import_tasks: journal.yml
