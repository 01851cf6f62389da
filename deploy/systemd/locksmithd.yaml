# /etc/locksmith/locksmithd.yaml: settings of locksmithd, the reboot agent.
#
# This file shows every setting with its default. Write your changes to a file of your own,
# /etc/locksmith/locksmithd.yaml.d/50-own.yaml. Its blocks are merged with this file, its lists
# replace those here. The environment works too: store.ca_file is LOCKSMITHD_STORE_CA_FILE.
# 'locksmithd config' shows the result and where each setting comes from.
#
# Durations are written as 30s, 5m or 1h30m. A command is a list of its name and arguments, such as
# [/usr/local/bin/drain, --now]; it runs without a shell.

# The store of the slots: coordd or an etcd cluster.
store:
  # All members, each with http:// or https:// and a port.
  #endpoints: ["http://127.0.0.1:2379"]
  # PEM files. Without ca_file the agent trusts the system's CAs.
  #ca_file: ""
  #cert_file: ""
  #key_file: ""
  # For a store with authentication. The password is the first line of password_file.
  #username: ""
  #password_file: ""
  #password: ""
  # Start of all keys.
  #prefix: locksmith
  # Longest time of one request.
  #timeout: 5s

# This machine and its place in the fleet.
machine:
  # Unique in the group. Empty: the content of id_file.
  #id: ""
  #id_file: /etc/machine-id
  #boot_id_file: /proc/sys/kernel/random/boot_id
  # Name shown to people. Empty: the machine's hostname.
  #hostname: ""
  # Failure domain, such as a rack.
  #zone: ""
  # Machines of one group share slots.
  #group: default
  # 0 to 99. Lower stages reboot first: use 0 for canaries.
  #stage: 0
  # 0 to 99. Within a stage, the highest priority reboots first.
  #priority: 0
  # The member of the store on this machine: its name, none, or auto to find it by its addresses.
  #store_member: auto

# etcd-lock needs a slot to reboot, reboot needs none, off ends the agent.
#strategy: etcd-lock

# What requests a reboot. One is enough.
triggers:
  # Requests a reboot while this file exists. Something must delete it during the reboot. Empty: none.
  #sentinel_file: /run/reboot-required
  # Requests a reboot while this command exits with 0. 1 means no; any other code is an error.
  #sentinel_command: []
  # Requests a reboot when needrestart(1) finds a newer installed kernel.
  #needrestart: false
  # Listens to Flatcar's update_engine and to 'locksmithctl send-need-reboot'.
  #update_engine: false

# When the machine may reboot. Empty: always. Each window has a start time in its time zone (default: the
# machine's own), a length, and the days on which it starts (default: every day).
# As: windows: [{days: [sat, sun], start: "02:00", length: 2h, zone: Europe/Berlin}]
#windows: []

# When the machine may not reboot, even in a window. A date means 00:00; to is the first moment after the blackout.
# As: blackouts: [{from: 2026-12-20, to: 2027-01-02, zone: Europe/Berlin, reason: the year's end}]
#blackouts: []

# Time from the start of a reboot until the machine is healthy. It must fit into the rest of the window.
#expected_duration: 5m

# After a window opens, each machine waits for a random part of this time, 0s to 24h.
#jitter: 0s

# What blocks a reboot. A blocker that gives no answer blocks too.
blockers:
  # Programs that hold a shutdown inhibitor (systemd-inhibit --list).
  #inhibitors: true
  # Logged-in users get a warning and this grace time. 0s: the reboot waits until they log out.
  users:
    #block: true
    #grace: 5m
    # Text of the warning. Empty: the reason of the reboot.
    #message: ""
  # Commands that exit with 0 to allow the reboot and with 1 to block it.
  #commands: []
  # Firing alerts. ignore and only are regular expressions that match whole alert names.
  prometheus:
    # Such as http://prometheus:9090. Empty: no check.
    #url: ""
    #ignore: ""
    #only: ""
    #token_file: ""
    #ca_file: ""
  # Blocks if the store would lose its quorum without this machine. Default with strategy reboot: false.
  #quorum: true
  # Time after a boot before which no reboot starts. 0s: none.
  #min_uptime: 0s
  # Longest time of each blocker, at most 2m.
  #timeout: 30s

# Commands around the reboot. They run in this order.
hooks:
  # Run before the reboot, while the machine holds its slot. If one fails, the machine does not reboot.
  #before: []
  # Run when the machine is healthy again, or when the reboot was cancelled.
  #after: []
  # Longest time of each command.
  #timeout: 5m

reboot:
  # reboot, or soft-reboot to restart user space only (systemd 254 and later).
  #method: reboot
  # Command that reboots the machine and exits with 0. Empty: logind reboots it.
  #command: []
  # Longest time until the shutdown starts.
  #timeout: 1m
  # Time to wait after a failed attempt.
  #back_off: 5m
  # Reason shown to people. Empty: the reason of the trigger.
  #reason: ""

# Checks after the reboot. The machine releases its slot when all pass.
health:
  # boot-complete.target is active, or the default target if no unit uses boot-complete.target.
  #boot_complete: true
  # 'systemctl is-system-running' says running: no unit has failed.
  #system_running: false
  # Full names of units that must be active. Oneshot services need RemainAfterExit=yes.
  #units: []
  # URLs that must answer with this status; 0 allows 200 to 299.
  # As: http: [{url: "http://127.0.0.1:8080/health", status: 200, contains: ok, ca_file: ""}]
  #http: []
  # Addresses (host:port) that must accept connections.
  #tcp: []
  # Commands that must exit with 0.
  #exec: []
  # Longest time of each check, at most 2m.
  #timeout: 10s
  # How long all checks must pass without a break.
  #stable_for: 10s
  # Time after the boot when the return counts as failed. The machine keeps its slot. 0s: never.
  #deadline: 15m

metrics:
  # Address for /metrics and /healthz, such as 127.0.0.1:9104. Empty: none.
  #listen: ""

# Time between two checks of the machine.
#poll: 5s
