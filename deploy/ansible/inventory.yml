---
# An example inventory for site.yml. The end of vars.yml explains all variables.
coordd_members: # run the store and an agent
  hosts:
    a: {ansible_host: 10.0.0.1, stage: 0} # the canary
    b: {ansible_host: 10.0.0.2}
    c: {ansible_host: 10.0.0.3}

locksmith_agents: # run only an agent
  hosts: {}

all:
  vars:
    ansible_user: root
    coordd_package: ../../bin/coordd_1.0.0_amd64.deb
    locksmith_package: ../../bin/locksmith_1.0.0_amd64.deb
    stage: 1
    locksmith_settings:
      machine: {stage: "{{ stage }}"}
      health: # add checks of your services
        exec: # ssh: the port is open, and the installed sshd can begin a session
          - [sh, -c, "ss -Hltn sport 22 | grep -q . || { echo nothing listens on port 22; exit 1; }"]
          - [sh, -c, "mkdir -p /run/sshd && /usr/sbin/sshd -i -e </dev/null | grep -q ^SSH-"]
      metrics: {listen: ":9104"}
    locksmith_policies:
      default: --rollouts-only --soak 1h
    locksmith_upgrade_options: "" # --security installs only security updates
    locksmith_nights: {} # {default: {start: "02:00", length: 4h}} patches and reboots every night
