---
# Sets up a protected coordd cluster with a backup, and a reboot agent on every host: see docs/guides/ansible.md.
#
#   ansible-playbook -i inventory.yml site.yml

- name: Install the packages and the secret
  hosts: coordd_members:locksmith_agents
  strategy: linear
  become: true
  gather_subset: [min, virtual]
  tags: [install]
  vars_files: [vars.yml]
  tasks:
    - name: Refuse what is not safe
      ansible.builtin.import_tasks: tasks/preflight.yml

    - name: Install the packages
      ansible.builtin.import_tasks: tasks/packages.yml

    - name: Give a secret to a member that has none
      ansible.builtin.import_tasks: tasks/secret.yml
      when: coordd_is_member and inventory_hostname not in coordd_secret_holders

    - name: Let only coordd read a secret that was there before
      ansible.builtin.file:
        path: /etc/coordd/secret
        group: coordd
        mode: "0640"
      when: inventory_hostname in coordd_secret_holders

- name: Start the members
  hosts: coordd_members:&coordd_installed
  strategy: linear
  become: true
  gather_facts: false
  any_errors_fatal: true
  vars_files: [vars.yml]
  tasks:
    - name: Refuse an empty cluster in the place of a lost one
      ansible.builtin.fail:
        msg: No member has a store, but an earlier cluster has left files on {{ coordd_used | join(', ') }}. See docs/guides/restore.md.
      when: not coordd_has_store and coordd_used != []

    # A member with data only warns of an unknown variable, but coordd always refuses an unknown flag. With --version, it starts no member.
    - name: Check the names and values of the member's settings
      ansible.builtin.command: coordd --version --{{ item.key | replace('COORDD_', '') | replace('_', '-') | lower }}={{ item.value | quote }}
      loop: "{{ coordd_settings | default({}) | dict2items | selectattr('key', 'match', 'COORDD_') }}"
      check_mode: false
      changed_when: false

    - name: Start the members that do not serve
      ansible.builtin.import_tasks: tasks/start.yml

    - name: Start the backup
      ansible.builtin.import_tasks: tasks/backup.yml
      when: coordd_backup | default(inventory_hostname == groups.coordd_members[0]) | bool

- name: Start the agents
  hosts: coordd_installed
  strategy: linear
  become: true
  gather_facts: false
  vars_files: [vars.yml]
  tasks:
    - name: Note the host's group
      ansible.builtin.set_fact:
        locksmith_host_group: "{{ locksmith_config.machine.group | default('default') }}"

    # An agent that started before its group had a policy would act on a pending /run/reboot-required.
    - name: Set the policies # noqa: run-once[task]
      ansible.builtin.import_tasks: tasks/policies.yml
      run_once: true

    - name: Give credentials to a host that is no member
      ansible.builtin.import_tasks: tasks/credentials.yml
      when: not coordd_is_member

    - name: Set the options of updates
      ansible.builtin.import_tasks: tasks/options.yml
      when: locksmith_upgrade_options is defined

    - name: Start the agent
      ansible.builtin.import_tasks: tasks/agent.yml

# A setting with which coordd cannot start must reach only one member's disk.
- name: Update one member at a time
  hosts: coordd_members:&coordd_installed
  strategy: linear
  become: true
  gather_facts: false
  serial: 1
  vars_files: [vars.yml]
  tasks:
    - name: Apply new settings or a new release
      ansible.builtin.import_tasks: tasks/restart.yml

- name: Schedule the patch nights
  hosts: coordd_members:&coordd_installed
  strategy: linear
  become: true
  gather_facts: false
  vars_files: [vars.yml]
  tasks:
    - name: Start and end the timers
      ansible.builtin.import_tasks: tasks/nights.yml

- name: Report
  hosts: coordd_installed
  strategy: linear
  become: true
  gather_facts: false
  run_once: true
  tasks:
    - name: Run coordctl status
      ansible.builtin.command: coordctl status
      delegate_to: "{{ coordd_delegate }}"
      register: coordd_status
      check_mode: false
      changed_when: false
      failed_when: false # a paused group or a failed job is no failure of this run

    - name: Show the status
      ansible.builtin.debug:
        var: coordd_status.stdout_lines
