# Like alerts.yaml, for alerts that take weeks. promtool evaluates all rules at each interval, so the interval is long.
rule_files: [../../../../docs/prometheus-rules.yaml]
evaluation_interval: 1h
tests:
  - name: requests for a reboot
    interval: 1h
    input_series:
      - {series: 'locksmithd_reboot_wanted{job="agents", instance="new"}', values: _x340 1x30}
      - {series: 'locksmithd_reboot_wanted{job="agents", instance="healthy"}', values: 1x300 0 1x69}
      - {series: 'locksmithd_reboot_wanted{job="agents", instance="overdue"}', values: 1x200 _x5 1x164} # its agent was restarted
    alert_rule_test:
      - {alertname: RebootOverdue, eval_time: 1h}
      - {alertname: RebootOverdue, eval_time: 13d}
      - alertname: RebootOverdue
        eval_time: 15d
        exp_alerts:
          - exp_labels: {job: agents, instance: overdue, severity: warning}
            exp_annotations:
              summary: overdue has needed a reboot for two weeks
              action: locksmithctl explain shows why it waits.

  - name: updates
    interval: 1h
    input_series:
      - {series: 'locksmithd_up_to_date_timestamp_seconds{job="agents", instance="monthly"}', values: 0x743 2678400x240}
      - {series: 'locksmithd_up_to_date_timestamp_seconds{job="agents", instance="silent"}', values: 0x984}
    alert_rule_test:
      - {alertname: RebootUpdatesOverdue, eval_time: 39d}
      - alertname: RebootUpdatesOverdue
        eval_time: 40d1h
        exp_alerts:
          - exp_labels: {job: agents, instance: silent, severity: warning}
            exp_annotations:
              summary: silent has had no complete update for 40 days
              action: locksmithctl rollout status on the machine shows why its last update failed, or what it left out. If no update was started, look at the job locksmith-night@GROUP in coordctl jobs.

  - name: a machine that stays dead
    interval: 1h
    input_series:
      - {series: 'up{job="agents", instance="dead"}', values: 1 0x400}
      - {series: 'locksmithd_slot_held_seconds{job="agents", instance="dead"}', values: 0 stale}
      - {series: 'up{job="agents", instance="repaired"}', values: 1 0x100 1x299}
      - {series: 'locksmithd_slot_held_seconds{job="agents", instance="repaired"}', values: 0 _x101 0x299}
      - {series: 'up{job="agents", instance="removed"}', values: 1 0x100 stale}
      - {series: 'locksmithd_slot_held_seconds{job="agents", instance="removed"}', values: 0 stale}
      - {series: 'up{job="other", instance="dead"}', values: 1 0x400}
    alert_rule_test:
      - alertname: RebootMachineLost
        eval_time: 16d
        exp_alerts:
          - exp_labels: {job: agents, instance: dead, severity: page}
            exp_annotations:
              summary: The agent of dead has not answered for 20 minutes
              action: locksmithctl plan --all shows whether it holds a slot, which it keeps. Repair it, or forget it and take it out of the targets.
