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
