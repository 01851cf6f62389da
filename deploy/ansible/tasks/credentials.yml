---
- name: Look for credentials
  ansible.builtin.stat:
    path: /etc/locksmith/credentials/password
    get_checksum: false
  register: locksmith_password

- name: Issue credentials
  when: not locksmith_password.stat.exists and not ansible_check_mode
  block:
    # A user with only the host's name may exist, and a new password would shut out whoever still has the old one.
    - name: Name a new user
      ansible.builtin.set_fact:
        locksmith_user: "{{ inventory_hostname | replace(':', '.') }}-{{ now(utc=true, fmt='%Y%m%dT%H%M%S') }}"

    - name: Create the user
      ansible.builtin.command: coordctl credentials new {{ locksmith_user | quote }} --role reboots --dir /run/{{ locksmith_user | quote }}
      delegate_to: "{{ coordd_delegate }}"
      throttle: 1 # the first one creates the role, and turns users on
      changed_when: true

    - name: Read the credentials
      ansible.builtin.slurp:
        src: /run/{{ locksmith_user }}/{{ item }}
      delegate_to: "{{ coordd_delegate }}"
      throttle: 5 # sshd allows ten sessions on one connection
      loop: [user, endpoints, ca.pem, password]
      register: locksmith_credentials
      no_log: true

    - name: Create the directory of the credentials
      ansible.builtin.file:
        path: /etc/locksmith/credentials
        state: directory
        mode: "0700"

    - name: Write the credentials
      ansible.builtin.copy:
        content: "{{ item.content | b64decode }}"
        dest: /etc/locksmith/credentials/{{ item.item }}
        mode: "0600"
      loop: "{{ locksmith_credentials.results[:-1] }}"
      no_log: true

    - name: Write the password, which completes the directory
      ansible.builtin.copy:
        content: "{{ locksmith_credentials.results[-1].content | b64decode }}"
        dest: /etc/locksmith/credentials/password
        mode: "0600"
      no_log: true
      diff: false
  always:
    - name: Delete the member's copy of the credentials
      ansible.builtin.file:
        path: /run/{{ locksmith_user }}
        state: absent
      delegate_to: "{{ coordd_delegate }}"
      throttle: 5
