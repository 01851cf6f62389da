---
- name: Look for the nights of earlier runs
  ansible.builtin.command: find /etc/systemd/system -path '*/locksmith-night@*.timer.d/40-ansible.conf'
  register: locksmith_night_files
  check_mode: false
  changed_when: false

- name: End the nights that the inventory no longer has
  vars:
    present: "{{ locksmith_night_files.stdout_lines | map('regex_replace', '^.*@(.*)[.]timer[.]d/.*$', '\\1') }}"
    ended: "{{ present | difference(locksmith_nights | default({}) | list) }}"
  block:
    - name: Disable the timer and its lock
      ansible.builtin.systemd:
        name: "{{ item[1] | format(item[0]) }}"
        enabled: false
        state: stopped
      loop: "{{ ended | product(locksmith_night_units) }}"

    - name: Forget the job, or it would be overdue
      ansible.builtin.command: coordctl jobs forget locksmith-night@{{ item | quote }}
      loop: "{{ ended }}"
      register: locksmith_forgotten
      changed_when: locksmith_forgotten.rc == 0
      failed_when: false # another member may have been first

    - name: Delete the settings of the night
      ansible.builtin.file:
        path: /etc/systemd/system/locksmith-night@{{ item[0] }}.{{ item[1] }}.d/40-ansible.conf
        state: absent
      loop: "{{ ended | product(['service', 'timer']) }}"

- name: Start the nights
  when: locksmith_nights | default({}) != {}
  block:
    - name: Check the start of each night
      ansible.builtin.command: systemd-analyze calendar {{ item.value.start | quote }}
      loop: "{{ locksmith_nights | dict2items }}"
      check_mode: false
      changed_when: false

    - name: Check the length of each night
      ansible.builtin.command: >-
        {{ locksmith_ctl }} rollout start --dry-run --update --group {{ item.key | quote }} --expires {{ item.value.length | quote }}
      loop: "{{ locksmith_nights | dict2items | selectattr('value.length', 'defined') }}"
      register: locksmith_dry_run
      check_mode: false
      changed_when: false
      failed_when: locksmith_dry_run.rc == 2 # a rollout that runs now is no failure

    - name: Create the directories for the settings of each night
      ansible.builtin.file:
        path: /etc/systemd/system/locksmith-night@{{ item[0] }}.{{ item[1] }}.d
        state: directory
        mode: "0755"
      loop: "{{ locksmith_nights | product(['service', 'timer']) }}"

    - name: Write the length of each night
      ansible.builtin.copy:
        content: |
          # Ansible overwrites this file. Change locksmith_nights in the inventory.
          [Service]
          {% if item.value.length is defined %}
          Environment="NIGHT_LENGTH={{ item.value.length }}"
          {% endif %}
        dest: /etc/systemd/system/locksmith-night@{{ item.key }}.service.d/40-ansible.conf
        mode: "0644"
      loop: "{{ locksmith_nights | dict2items }}"

    - name: Write the start of each night
      ansible.builtin.copy:
        content: |
          # Ansible overwrites this file. Change locksmith_nights in the inventory.
          [Timer]
          OnCalendar=
          OnCalendar={{ item.value.start }}
        dest: /etc/systemd/system/locksmith-night@{{ item.key }}.timer.d/40-ansible.conf
        mode: "0644"
      loop: "{{ locksmith_nights | dict2items }}"
      register: locksmith_timers

    # Before systemd 252, a timer that is reloaded with another time can start its job as if by hand.
    - name: Stop the timers that have another time
      ansible.builtin.systemd:
        name: locksmith-night@{{ item }}.timer
        state: stopped
      loop: "{{ locksmith_timers.results | select('changed') | map(attribute='item.key') }}"

    - name: Load the settings of the nights
      ansible.builtin.systemd:
        daemon_reload: true

    - name: Run each timer and its lock
      ansible.builtin.systemd:
        name: "{{ item[1] | format(item[0]) }}"
        enabled: true
        state: started
      loop: "{{ locksmith_nights | product(locksmith_night_units) }}"
