rule_files: [../../../docs/prometheus-coordd.yaml]
evaluation_interval: 1m
tests:
  # A voter is lost at minute 5. An observer could replace it until minute 10, and again from minute 20 on.
  - interval: 1m
    input_series:
      - {series: 'coordd_voters_wanted{instance="a"}', values: '3x40'}
      - {series: 'coordd_voters_answering{instance="a"}', values: '3x4 2x35'}
      - {series: 'coordd_voter_candidates{instance="a"}', values: '1x9 0x9 1x20'}
      - {series: 'etcd_server_is_leader{instance="a"}', values: '1x40'}
      - {series: 'etcd_server_has_leader{instance="a"}', values: '1x40'}
      # The others do not know who answers.
      - {series: 'coordd_voters_wanted{instance="b"}', values: '3x40'}
      - {series: 'coordd_voters_answering{instance="b"}', values: '0x40'}
      - {series: 'coordd_voter_candidates{instance="b"}', values: '0x40'}
      - {series: 'etcd_server_is_leader{instance="b"}', values: '0x40'}
    alert_rule_test:
      - {eval_time: 9m, alertname: CoorddVoterNotReplaced}
      - {eval_time: 14m, alertname: CoorddVoterNotReplaced}
      - eval_time: 16m
        alertname: CoorddVoterNotReplaced
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: A voter is missing, and no other machine can get its vote
              action: coordctl member plan says why. Repair the machine, or start another one with --join.
      - {eval_time: 21m, alertname: CoorddVoterNotReplaced}
  # Another cluster serves at a listed address from minute 5 to minute 10.
  - interval: 1m
    input_series:
      - {series: 'coordd_other_clusters{instance="a"}', values: '0x4 2x5 0x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: CoorddOtherCluster}
      - eval_time: 7m
        alertname: CoorddOtherCluster
        exp_alerts:
          - exp_labels: {severity: page, instance: a}
            exp_annotations:
              summary: a finds another cluster at an address of --join or of a former peer, so two clusters grant locks
              action: coordctl status names the addresses. Correct --join, or stop the machines of the wrong cluster and save their data.
      - {eval_time: 12m, alertname: CoorddOtherCluster}
  # The backup of a quiet cluster stops at minute 20. It has stopped reporting to b before, and has never reported to c.
  # A backup of another cluster goes on reporting to d.
  - interval: 1m
    input_series:
      - {series: 'coordd_backup_age_seconds{job="coordd", instance="a"}', values: '5x20 65+60x20'}
      - {series: 'coordd_backup_age_seconds{job="coordd", instance="b"}', values: '5+60x41'}
      - {series: 'coordd_backup_age_seconds{job="coordd", instance="c"}', values: '0x41'}
      - {series: 'coordd_backup_age_seconds{job="coordd", instance="d"}', values: '5x41'}
      - {series: 'coordd_backup_revision{job="coordd", instance="d"}', values: '1x41'}
      - {series: 'coordd_backup_revision{job="coordd", instance="a"}', values: '7x41'}
      - {series: 'coordd_backup_revision{job="coordd", instance="b"}', values: '7x41'}
      - {series: 'coordd_backup_revision{job="coordd", instance="c"}', values: '0x41'}
    alert_rule_test:
      - {eval_time: 30m, alertname: CoorddBackupOld}
      - eval_time: 40m
        alertname: CoorddBackupOld
        exp_alerts:
          - exp_labels: {severity: warning, job: coordd}
            exp_annotations:
              summary: The continuous backup has not been complete for 15 minutes
              action: Read the log of coordctl backup run. If you have ended it for good, run coordctl backup forget.
  # The alarm NOSPACE is active from minute 5 to minute 10.
  - interval: 1m
    input_series:
      - {series: 'coordd_nospace_alarms{instance="a"}', values: '0x4 1x5 0x10'}
      - {series: 'etcd_server_is_leader{instance="a"}', values: '1x25'}
    alert_rule_test:
      - eval_time: 6m
        alertname: CoorddStoreFull
        exp_alerts:
          - exp_labels: {severity: page, instance: a}
            exp_annotations:
              summary: The alarm NOSPACE is active, so no lock is granted and no reboot begins
              action: Delete keys, compact and defragment, or raise --quota-backend-bytes. Then, unless the cluster has a retention, run coordctl alarm disarm.
      - {eval_time: 15m, alertname: CoorddStoreFull}
  # The store grows by 100 MB a minute on a volume of 1 GB, which is full in minute 8. The size of b's disk is unknown.
  - interval: 1m
    input_series:
      - {series: 'etcd_server_quota_backend_bytes{instance="a"}', values: '2e9x10'}
      - {series: 'coordd_disk_fitting_quota_bytes{instance="a"}', values: '7e8x10'}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{instance="a"}', values: '0+1e8x8'}
      - {series: 'coordd_disk_room_bytes{instance="a"}', values: '8e8-1e8x8'}
      - {series: 'coordd_disk_alarm{instance="a"}', values: '0x7 1x2'}
      - {series: 'coordd_nospace_alarms{instance="a"}', values: '0x7 1x2'}
      - {series: 'etcd_server_is_leader{instance="a"}', values: '1x10'}
      - {series: 'etcd_server_quota_backend_bytes{instance="b"}', values: '2e9x10'}
      - {series: 'coordd_disk_fitting_quota_bytes{instance="b"}', values: 'Inf Inf Inf Inf Inf Inf'}
    alert_rule_test:
      - {eval_time: 8m, alertname: CoorddStoreFull}
      - {eval_time: 4m, alertname: CoorddDiskBelowQuota}
      - eval_time: 5m
        alertname: CoorddDiskBelowQuota
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: The disk of a has too little free space for its quota
              action: Enlarge the volume, delete files of other programs from it, or set --quota-backend-bytes well below coordd_disk_fitting_quota_bytes.
      - {eval_time: 6m, alertname: CoorddDiskNearlyFull}
      - eval_time: 7m
        alertname: CoorddDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: page, instance: a}
            exp_annotations:
              summary: The disk of a is nearly full; writes are refused when no majority has room
              action: Enlarge the volume, delete files of other programs from it, or delete keys, compact and defragment.
      - {eval_time: 7m, alertname: CoorddDisksFull}
      - eval_time: 8m
        alertname: CoorddDisksFull
        exp_alerts:
          - exp_labels: {severity: page, instance: a}
            exp_annotations:
              summary: No majority of the voters has disk space, so no lock is granted and no reboot begins
              action: coordctl alarm list names the disks and says what to do. The alarm ends by itself when a majority has room.
  # The reserve is used in minute 5 only.
  - interval: 1m
    input_series:
      - {series: 'coordd_reserve_writes_total{instance="a"}', values: '0x4 3x20'}
      - {series: 'etcd_server_is_leader{instance="a"}', values: '1x25'}
    alert_rule_test:
      - {eval_time: 4m, alertname: CoorddReserveInUse}
      - eval_time: 6m
        alertname: CoorddReserveInUse
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: A limit or the quota is reached; work ends from the reserve, and no new work begins there
              action: coordctl limit and coordctl alarm list show where. Delete keys, compact, or raise the limit.
      - {eval_time: 20m, alertname: CoorddReserveInUse}
  # A new cluster has no limits. A prefix is half full from minute 5 on, and nearly full from minute 15 on. Only the leader tells.
  - interval: 1m
    input_series:
      - {series: 'coordd_limit_use_ratio{instance="a"}', values: '0x4 0.5x9 0.95x10'}
      - {series: 'etcd_server_is_leader{instance="a"}', values: '1x25'}
      - {series: 'coordd_limit_use_ratio{instance="b"}', values: '0x4 0.5x9 0.95x10'}
      - {series: 'etcd_server_is_leader{instance="b"}', values: '0x25'}
    alert_rule_test:
      - {eval_time: 4m, alertname: CoorddLimitNearlyReached}
      - {eval_time: 14m, alertname: CoorddLimitNearlyReached}
      - eval_time: 21m
        alertname: CoorddLimitNearlyReached
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: A prefix uses over 90 % of its limit of keys, bytes or history; it cannot grow beyond 100 %
              action: coordctl limit shows which. Delete some of its keys, compact, or raise the limit.
  # Stores that grow with and without compactions, and one that nobody writes to.
  - interval: 1m
    input_series:
      - {series: 'etcd_server_quota_backend_bytes{instance="half"}', values: '1000000x30'}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{instance="half"}', values: '600000+1x30'}
      - {series: 'etcd_debugging_mvcc_current_revision{instance="half"}', values: '1+1x30'}
      - {series: 'etcd_debugging_mvcc_compact_revision{instance="half"}', values: '-1x30'}
      - {series: 'etcd_server_quota_backend_bytes{instance="fast"}', values: '1000000x30'}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{instance="fast"}', values: '0+1000x30'}
      - {series: 'etcd_debugging_mvcc_current_revision{instance="fast"}', values: '1+1x30'}
      - {series: 'etcd_debugging_mvcc_compact_revision{instance="fast"}', values: '-1x30'}
      - {series: 'etcd_server_quota_backend_bytes{instance="slow"}', values: '1000000x30'}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{instance="slow"}', values: '0+10x30'}
      - {series: 'etcd_debugging_mvcc_current_revision{instance="slow"}', values: '1+1x30'}
      - {series: 'etcd_debugging_mvcc_compact_revision{instance="slow"}', values: '-1x30'}
      - {series: 'etcd_server_quota_backend_bytes{instance="compacted"}', values: '1000000x30'}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{instance="compacted"}', values: '600000+1x30'}
      - {series: 'etcd_debugging_mvcc_current_revision{instance="compacted"}', values: '9+1x30'}
      - {series: 'etcd_debugging_mvcc_compact_revision{instance="compacted"}', values: '1+1x30'}
      - {series: 'coordd_history_compacts_early{instance="fast"}', values: '0x30'}
      - {series: 'etcd_server_quota_backend_bytes{instance="early"}', values: '1000000x30'}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{instance="early"}', values: '600000+1000x30'}
      - {series: 'etcd_debugging_mvcc_current_revision{instance="early"}', values: '1+1x30'}
      - {series: 'etcd_debugging_mvcc_compact_revision{instance="early"}', values: '-1x30'}
      - {series: 'coordd_history_compacts_early{instance="early"}', values: '1x30'}
      - {series: 'etcd_server_quota_backend_bytes{instance="quiet"}', values: '1000000x30'}
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{instance="quiet"}', values: '600000x30'}
      - {series: 'etcd_debugging_mvcc_current_revision{instance="quiet"}', values: '9x30'}
      - {series: 'etcd_debugging_mvcc_compact_revision{instance="quiet"}', values: '-1x30'}
    alert_rule_test:
      - eval_time: 25m
        alertname: CoorddHistoryGrows
        exp_alerts:
          - exp_labels: {severity: warning, instance: half}
            exp_annotations:
              summary: Nothing compacts the history, and the store of half is half full, or will be full within a day
              action: coordctl retention shows how long history is kept, and sets it. If you turn it on, the first compaction comes after that time.
          - exp_labels: {severity: warning, instance: fast}
            exp_annotations:
              summary: Nothing compacts the history, and the store of fast is half full, or will be full within a day
              action: coordctl retention shows how long history is kept, and sets it. If you turn it on, the first compaction comes after that time.
  # A transfer of the leadership fails a write, which its client repeats. An alert would block the reboots that caused the transfer.
  - interval: 1m
    input_series:
      - {series: 'etcd_server_proposals_failed_total{instance="once"}', values: '0 0 1x20'}
      - {series: 'etcd_server_proposals_failed_total{instance="always"}', values: '0+1x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: CoorddWritesWait
        exp_alerts:
          - exp_labels: {severity: warning, instance: always}
            exp_annotations:
              summary: Writes on always wait or fail
              action: Check that there is a leader, and look at the disks and the network.
  # The leadership moves from a to b at minute 5. That does not interrupt an alert. A handover of a service causes none.
  - interval: 1m
    input_series:
      - {series: 'coordd_jobs_failed{instance="a"}', values: '0 1x3 0x20'}
      - {series: 'coordd_jobs_failed{instance="b"}', values: '0x4 1x20'}
      - {series: 'coordd_jobs_overdue_seconds{instance="b", name="report"}', values: '0+60x24'}
      - {series: 'coordd_services_leaderless{instance="a", name="scheduler"}', values: '0x2 1 1 0x20'}
      - {series: 'coordd_services_leaderless{instance="b", name="scheduler"}', values: '0x4 1x20'}
      - {series: 'coordd_services_leaderless{instance="b", name="moved"}', values: '0x4 1 1 0x20'}
      - {series: 'coordd_jobs_search_failed{instance="b"}', values: '0x4 1x20'}
    alert_rule_test:
      - {eval_time: 0m, alertname: CoorddJobFailed}
      - eval_time: 5m
        alertname: CoorddJobFailed
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The last run of a job has failed
              action: coordctl status jobs names the job, its host and the remedy. To repeat a failed run after the repair, run coordctl jobs retry and start the job.
      - {eval_time: 15m, alertname: CoorddJobOverdue}
      - eval_time: 16m
        alertname: CoorddJobOverdue
        exp_alerts:
          - exp_labels: {severity: warning, name: report}
            exp_annotations:
              summary: No host has run report, which was due 16m 0s ago
              action: coordctl jobs names the job. Check its timers, and whether its last run hangs. If the job is retired, run coordctl jobs forget.
      - eval_time: 6m
        alertname: CoorddServiceWithoutLeader
        exp_alerts:
          - exp_labels: {severity: page, name: scheduler}
            exp_annotations:
              summary: No machine runs scheduler
              action: locksmithctl service list names the service, and says why its candidates do not lead.
      - eval_time: 15m
        alertname: CoorddJobsNotChecked
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The leader cannot read all jobs and services, so alerts about them may be missing
              action: coordctl du /coordd/ shows which locks and elections take the space. Until they shrink, look at coordctl jobs.
  # A holder hangs. Its waiters are away at minutes 63 and 64, and it ends at minute 70.
  - interval: 1m
    input_series:
      - {series: 'coordd_lock_blocked_seconds{instance="a"}', values: '0+60x62 0 0 3900+60x4 0x10'}
      - {series: 'coordd_lock_blocked_seconds{instance="b"}', values: '0x80'}
    alert_rule_test:
      - {eval_time: 60m, alertname: CoorddLockStuck}
      - eval_time: 64m
        alertname: CoorddLockStuck
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Clients wait for a lock or semaphore that has kept the same holders for 1h 2m 0s
              action: coordctl locks shows the host and process of each holder. Look for an old one with waiters, and see docs/guides/stuck-lock.md.
      - {eval_time: 76m, alertname: CoorddLockStuck}
  # Single samples find unowned shards at minutes 2 and 8. From minute 20 on they stay, and member b becomes the leader at minute 22.
  - interval: 1m
    input_series:
      - {series: 'coordd_unowned_shards{instance="a"}', values: '0 0 8 0x4 8 0x10 3 3 0x20'}
      - {series: 'coordd_unowned_shards{instance="b"}', values: '0x22 3x7 0x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: CoorddShardsUnowned}
      - {eval_time: 10m, alertname: CoorddShardsUnowned}
      - eval_time: 26m
        alertname: CoorddShardsUnowned
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Shards have had no owner for several minutes (3 in total)
              action: coordctl locks lists the unowned shards at its end. Look for another program that holds their locks, and at the logs of the workers.
      - {eval_time: 34m, alertname: CoorddShardsUnowned}
  # Member a is down. At minute 5 member b stops too, and from minute 10 on it waits for its cluster.
  - interval: 1m
    input_series:
      - {series: 'up{job="coordd", instance="a"}', values: '0x20'}
      - {series: 'up{job="coordd", instance="b"}', values: '1x4 0x4 1x10'}
      - {series: 'etcd_server_has_leader{job="coordd", instance="b"}', values: '0x4 stale'}
    alert_rule_test:
      - {eval_time: 6m, alertname: CoorddClusterDown}
      - eval_time: 8m
        alertname: CoorddClusterDown
        exp_alerts:
          - exp_labels: {severity: page, job: coordd}
            exp_annotations:
              summary: No member answers, so locks and elected services may have stopped
              action: Run coordctl status on a member. If the cluster serves, read the error of the targets in Prometheus, which needs a new CA after a change of the secret.
      - eval_time: 15m
        alertname: CoorddClusterDown
        exp_alerts:
          - exp_labels: {severity: page, job: coordd}
            exp_annotations:
              summary: No member answers, so locks and elected services may have stopped
              action: Run coordctl status on a member. If the cluster serves, read the error of the targets in Prometheus, which needs a new CA after a change of the secret.
  # Member a reboots for 15 minutes, and member b never returns.
  - interval: 1m
    input_series:
      - {series: 'up{job="coordd", instance="a"}', values: '0x15 1x10'}
      - {series: 'up{job="coordd", instance="b"}', values: '0x25'}
    alert_rule_test:
      - {eval_time: 15m, alertname: CoorddMemberLost}
      - eval_time: 21m
        alertname: CoorddMemberLost
        exp_alerts:
          - exp_labels: {severity: page, job: coordd, instance: b}
            exp_annotations:
              summary: b has not answered for 20 minutes, and the cluster may not survive another loss
              action: coordctl status says how many more members may fail. Start the member, or replace it and take it out of the targets.
  # Member a loses its connection to b at minute 5. Member c is down, and o is an observer.
  - interval: 1m
    input_series:
      - {series: 'etcd_network_active_peers{instance="a", Remote="b"}', values: '1x4 0x10'}
      - {series: 'etcd_network_active_peers{instance="a", Remote="c"}', values: '0x15'}
      - {series: 'etcd_network_active_peers{instance="o", Remote="b"}', values: '0x15'}
      - {series: 'coordd_observer_has_source{instance="o"}', values: '0x15'}
      - {series: 'etcd_server_id{instance="b", server_id="b"}', values: '1x15'}
    alert_rule_test:
      - {eval_time: 6m, alertname: CoorddMembersDisconnected}
      - eval_time: 8m
        alertname: CoorddMembersDisconnected
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, Remote: b}
            exp_annotations:
              summary: a does not reach member b, although both run
              action: coordctl status names the members. Check the firewall, the routes and the certificates of their peer ports. Stop no member meanwhile.
  # A certificate for one day counts only in its last quarter. An earlier release does not tell that part.
  - interval: 1m
    input_series:
      - {series: 'coordd_certificate_not_after_seconds{instance="fresh", tls="peer"}', values: '86400x5'}
      - {series: 'coordd_certificate_life_left_ratio{instance="fresh", tls="peer"}', values: '0.9x5'}
      - {series: 'coordd_certificate_not_after_seconds{instance="late", tls="peer"}', values: '8640x5'}
      - {series: 'coordd_certificate_life_left_ratio{instance="late", tls="peer"}', values: '0.1x5'}
      - {series: 'coordd_certificate_not_after_seconds{instance="earlier", tls="peer"}', values: '86400x5'}
    alert_rule_test:
      - eval_time: 4m
        alertname: CoorddCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, instance: late, tls: peer}
            exp_annotations:
              summary: A certificate of late for connections of peers expires in less than a week
              action: Replace the file. The member reads it again without a restart.
          - exp_labels: {severity: warning, instance: earlier, tls: peer}
            exp_annotations:
              summary: A certificate of earlier for connections of peers expires in less than a week
              action: Replace the file. The member reads it again without a restart.
  # Each of these troubles begins at minute 5. A member without a CA reports 0.
  - interval: 1m
    input_series:
      - {series: 'coordd_data_files_missing{instance="ill"}', values: '0x4 1x10'}
      - {series: 'coordd_claimed_by_other_cluster{instance="ill"}', values: '0x4 1x10'}
      - {series: 'coordd_tls_files_unusable{instance="ill"}', values: '0x4 1x10'}
      - {series: 'coordd_services_cleanup_failed{instance="ill"}', values: '0x4 1x10'}
      - {series: 'coordd_ca_not_after_seconds{instance="ill"}', values: '605070x15'}
      - {series: 'coordd_ca_not_after_seconds{instance="plain"}', values: '0x15'}
    alert_rule_test:
      - {eval_time: 4m, alertname: CoorddDataFilesGone}
      - eval_time: 11m
        alertname: CoorddDataFilesGone
        exp_alerts:
          - exp_labels: {severity: page, instance: ill}
            exp_annotations:
              summary: Files of ill were deleted or replaced, and it loses their data when it stops
              action: Do not stop it or reboot its machine before you have saved a snapshot. coordctl status prints the command and the next steps.
      - {eval_time: 4m, alertname: CoorddOtherCluster}
      - eval_time: 11m
        alertname: CoorddOtherCluster
        exp_alerts:
          - exp_labels: {severity: page, instance: ill}
            exp_annotations:
              summary: ill finds another cluster at an address of --join or of a former peer, so two clusters grant locks
              action: coordctl status names the addresses. Correct --join, or stop the machines of the wrong cluster and save their data.
      - {eval_time: 4m, alertname: CoorddTLSFilesUnusable}
      - eval_time: 11m
        alertname: CoorddTLSFilesUnusable
        exp_alerts:
          - exp_labels: {severity: warning, instance: ill}
            exp_annotations:
              summary: ill cannot use its secret or a certificate file, and may not return from a restart
              action: coordctl status names the file. Correct it, and restart no member before that.
      - {eval_time: 4m, alertname: CoorddCAExpires}
      - eval_time: 11m
        alertname: CoorddCAExpires
        exp_alerts:
          - exp_labels: {severity: warning, instance: ill}
            exp_annotations:
              summary: A CA or an intermediate certificate of ill expires in less than a week
              action: Replace it on all members and clients, in the order of docs/guides/tls.md#replace-a-ca. The members need no restart.
      - {eval_time: 4m, alertname: CoorddServiceCleanupFailed}
      - eval_time: 11m
        alertname: CoorddServiceCleanupFailed
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: The stop of a service has failed, so a machine may still have its mount or its address
              action: coordctl status services names the machine. Reboot it, or remove what is left there.
  # Three clusters change their leader five times: in a patch night, by elections, and with a release that counts no transfers.
  - interval: 1m
    input_series:
      - {series: 'etcd_server_leader_changes_seen_total{job="planned", instance="a"}', values: '1x10 2+1x4 6x5'}
      - {series: 'etcd_server_leader_changes_seen_total{job="ill", instance="a"}', values: '1x10 2+1x4 6x5'}
      - {series: 'etcd_server_leader_changes_seen_total{job="old", instance="a"}', values: '1x10 2+1x4 6x5'}
      - {series: 'coordd_leadership_transfers_received_total{job="planned", instance="a"}', values: '0x10 1 1 2x8'}
      - {series: 'coordd_leadership_transfers_received_total{job="planned", instance="b"}', values: '0x11 1 1 2x7'}
      - {series: 'coordd_leadership_transfers_received_total{job="ill", instance="a"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 18m
        alertname: CoorddLeaderChanges
        exp_alerts:
          - exp_labels: {severity: warning, job: ill, instance: a}
            exp_annotations:
              summary: The leader changes often
              action: Look for a slow disk, a slow network or a machine without free CPU. On slow networks raise --election-timeout.
          - exp_labels: {severity: warning, job: old, instance: a}
            exp_annotations:
              summary: The leader changes often
              action: Look for a slow disk, a slow network or a machine without free CPU. On slow networks raise --election-timeout.
