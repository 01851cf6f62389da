# Alerts about the members of a cluster, for Prometheus: rule_files: [prometheus-coordd.yaml].
# They expect the job name coordd. See docs/guides/monitoring.md.
groups:
  - name: coordd
    rules:
      - alert: CoorddMemberDown
        expr: up{job="coordd"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: Run systemctl status coordd there. If the machine waits for a decision, that says what to do. Otherwise start it, or replace the member.
      - alert: CoorddMemberLost
        # That is longer than a reboot takes.
        expr: up{job="coordd"} == 0
        for: 20m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has not answered for 20 minutes, and the cluster may not survive another loss"
          action: coordctl status says how many more members may fail. Start the member, or replace it and take it out of the targets.
      - alert: CoorddClusterDown
        # The other alerts that page need a member that reports.
        expr: count by (job) (up{job="coordd"}) unless on (job) etcd_server_has_leader
        for: 2m
        labels: {severity: page}
        annotations:
          summary: No member answers, so locks and elected services may have stopped
          action: Run coordctl status on a member. If the cluster serves, read the error of the targets in Prometheus, which needs a new CA after a change of the secret.
      - alert: CoorddNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} knows no leader, so it accepts no writes"
          action: Start the members that are down, and check the network between the members.
      - alert: CoorddMembersDisconnected
        # A member that is down has no etcd_server_id, and an observer needs only its source.
        expr: >-
          etcd_network_active_peers == 0
          and on (job, Remote) label_replace(etcd_server_id, "Remote", "$1", "server_id", "(.*)")
          unless on (job, instance) coordd_observer_has_source
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach member {{ $labels.Remote }}, although both run"
          action: coordctl status names the members. Check the firewall, the routes and the certificates of their peer ports. Stop no member meanwhile.
      - alert: CoorddDataFilesGone
        expr: coordd_data_files_missing > 0
        labels: {severity: page}
        annotations:
          summary: Files of {{ $labels.instance }} were deleted or replaced, and it loses their data when it stops
          action: Do not stop it or reboot its machine before you have saved a snapshot. coordctl status prints the command and the next steps.
      - alert: CoorddVoterNotReplaced
        expr: coordd_voters_answering < coordd_voters_wanted and coordd_voter_candidates == 0 and etcd_server_is_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A voter is missing, and no other machine can get its vote
          action: coordctl member plan says why. Repair the machine, or start another one with --join.
      - alert: CoorddOtherCluster
        expr: coordd_other_clusters > 0 or coordd_claimed_by_other_cluster > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} finds another cluster at an address of --join or of a former peer, so two clusters grant locks"
          action: coordctl status names the addresses. Correct --join, or stop the machines of the wrong cluster and save their data.
      - alert: CoorddBackupOld
        expr: quantile by (job) (0.5, coordd_backup_age_seconds and coordd_backup_revision > 0) > 900
        labels: {severity: warning}
        annotations:
          summary: The continuous backup has not been complete for 15 minutes
          action: Read the log of coordctl backup run. If you have ended it for good, run coordctl backup forget.
      - alert: CoorddLeaderChanges
        # Transfers do not count: a patch night can have one for each member.
        expr: >-
          increase(etcd_server_leader_changes_seen_total[15m]) > 3
          unless increase(etcd_server_leader_changes_seen_total[15m])
          - on (job) group_left () sum by (job) (increase(coordd_leadership_transfers_received_total[15m])) <= 3
        labels: {severity: warning}
        annotations:
          summary: The leader changes often
          action: Look for a slow disk, a slow network or a machine without free CPU. On slow networks raise --election-timeout.
      - alert: CoorddSlowLogDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} takes over 0.5 s to sync the log
          action: Each write waits for this. Move other work off the disk, or use a faster one.
      - alert: CoorddSlowStoreDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} takes over 1 s to write the store
          action: No request waits for this, but memory use grows. Use a faster disk.
      - alert: CoorddSlowNetwork
        expr: histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket[5m])) > 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Round trips from {{ $labels.instance }} to member {{ $labels.To }} take over 150 ms
          action: Check the network. If it cannot be faster, raise --heartbeat-interval and --election-timeout on all members.
      - alert: CoorddLateHeartbeats
        expr: rate(etcd_server_heartbeat_send_failures_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The leader {{ $labels.instance }} sends heartbeats too late; the others may elect another leader
          action: Give the machine more CPU.
      - alert: CoorddWritesWait
        expr: etcd_server_proposals_pending > 100 or rate(etcd_server_proposals_failed_total[3m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Writes on {{ $labels.instance }} wait or fail
          action: Check that there is a leader, and look at the disks and the network.
      - alert: CoorddApplyBehind
        expr: etcd_server_proposals_committed_total - etcd_server_proposals_applied_total > 5000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is over 5,000 log entries behind"
          action: Look for a slow disk, a slow CPU or huge transactions.
      - alert: CoorddSlowApply
        expr: increase(etcd_server_slow_apply_total[15m]) > 10
        labels: {severity: warning}
        annotations:
          summary: Log entries take over 100 ms to apply on {{ $labels.instance }}
          action: Make transactions smaller, and the ranges in them.
      - alert: CoorddHistoryGrows
        expr: >-
          (etcd_mvcc_db_total_size_in_use_in_bytes > (etcd_server_quota_backend_bytes > 0) / 2
          or predict_linear(etcd_mvcc_db_total_size_in_use_in_bytes[1h], 86400) > (etcd_server_quota_backend_bytes > 0))
          and changes(etcd_debugging_mvcc_current_revision[2h]) > 0 and changes(etcd_debugging_mvcc_compact_revision[2h]) == 0
          unless coordd_history_compacts_early == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Nothing compacts the history, and the store of {{ $labels.instance }} is half full, or will be full within a day
          action: coordctl retention shows how long history is kept, and sets it. If you turn it on, the first compaction comes after that time.
      - alert: CoorddStoreNearlyFull
        expr: etcd_mvcc_db_total_size_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.9
        labels: {severity: page}
        annotations:
          summary: The store of {{ $labels.instance }} uses over 90 % of its quota; writes are refused at 100 %
          action: Compact and defragment, or raise --quota-backend-bytes.
      - alert: CoorddStoreFull
        expr: coordd_nospace_alarms > 0 and etcd_server_is_leader == 1 unless coordd_nospace_alarms == coordd_disk_alarm
        labels: {severity: page}
        annotations:
          summary: The alarm NOSPACE is active, so no lock is granted and no reboot begins
          action: Delete keys, compact and defragment, or raise --quota-backend-bytes. Then, unless the cluster has a retention, run coordctl alarm disarm.
      - alert: CoorddDiskBelowQuota
        expr: coordd_disk_fitting_quota_bytes < etcd_server_quota_backend_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} has too little free space for its quota
          action: Enlarge the volume, delete files of other programs from it, or set --quota-backend-bytes well below coordd_disk_fitting_quota_bytes.
      - alert: CoorddDiskNearlyFull
        expr: coordd_disk_room_bytes < clamp_min(etcd_mvcc_db_total_size_in_use_in_bytes / 4, 16e6)
        labels: {severity: page}
        annotations:
          summary: The disk of {{ $labels.instance }} is nearly full; writes are refused when no majority has room
          action: Enlarge the volume, delete files of other programs from it, or delete keys, compact and defragment.
      - alert: CoorddDisksFull
        expr: coordd_disk_alarm > 0 and etcd_server_is_leader == 1
        labels: {severity: page}
        annotations:
          summary: No majority of the voters has disk space, so no lock is granted and no reboot begins
          action: coordctl alarm list names the disks and says what to do. The alarm ends by itself when a majority has room.
      - alert: CoorddLimitNearlyReached
        expr: coordd_limit_use_ratio > 0.9 and etcd_server_is_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A prefix uses over 90 % of its limit of keys, bytes or history; it cannot grow beyond 100 %
          action: coordctl limit shows which. Delete some of its keys, compact, or raise the limit.
      - alert: CoorddReserveInUse
        expr: increase(coordd_reserve_writes_total[10m]) > 0 and etcd_server_is_leader == 1
        labels: {severity: warning}
        annotations:
          summary: A limit or the quota is reached; work ends from the reserve, and no new work begins there
          action: coordctl limit and coordctl alarm list show where. Delete keys, compact, or raise the limit.
      - alert: CoorddFragmented
        expr: etcd_mvcc_db_total_size_in_use_in_bytes / (etcd_mvcc_db_total_size_in_bytes > 1e8) < 0.5
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Over half of the store file of {{ $labels.instance }} is free space
          action: coordctl defrag --cluster
      - alert: CoorddErrors
        expr: sum by (instance, grpc_method) (rate(grpc_server_handled_total{grpc_code=~"Unavailable|Internal|DataLoss|Unknown"}[5m])) / sum by (instance, grpc_method) (rate(grpc_server_handled_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Over 5 % of the {{ $labels.grpc_method }} calls to {{ $labels.instance }} fail
          action: Look for the errors in the logs of the clients.
      - alert: CoorddMembersDiffer
        expr: increase(coordd_members_differ_total[10m]) > 0
        labels: {severity: page}
        annotations:
          summary: The members do not have the same data
          action: coordctl alarm list names the member. If the others started without data or from older copies of their disks, keep its data and restore the others. Otherwise rebuild it with --rebuild-from-peers.
      - alert: CoorddMembersNotCompared
        expr: etcd_server_proposals_applied_total - coordd_chain_agreed_index > 100000 and etcd_server_is_leader == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The leader could not compare the data of all members for a long time
          action: Start the members that are down, or remove them.
      - alert: CoorddLeadershipYielded
        expr: increase(coordd_leadership_yielded_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gave up leadership because it had stopped applying writes"
          action: Check its disk.
      - alert: CoorddTooManyRequests
        expr: rate(coordd_requests_refused_total[5m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overloaded and refuses requests"
          action: Reduce the load, or use a faster disk or CPU. For the reason "memory", raise the memory limit.
      - alert: CoorddSlowRequests
        expr: rate(coordd_slow_requests_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Requests to {{ $labels.instance }} are slow
          action: The lines "slow request" in its log say which, and where the time went.
      - alert: CoorddCertificateExpires
        expr: coordd_certificate_not_after_seconds - time() < 7 * 86400 unless coordd_certificate_life_left_ratio > 1 / 4
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} for connections of {{ $labels.tls }}s expires in less than a week"
          action: Replace the file. The member reads it again without a restart.
      - alert: CoorddCAExpires
        expr: (coordd_ca_not_after_seconds > 0) - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: A CA or an intermediate certificate of {{ $labels.instance }} expires in less than a week
          action: Replace it on all members and clients, in the order of docs/guides/tls.md#replace-a-ca. The members need no restart.
      - alert: CoorddTLSFilesUnusable
        expr: coordd_tls_files_unusable > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its secret or a certificate file, and may not return from a restart"
          action: coordctl status names the file. Correct it, and restart no member before that.
      - alert: CoorddFewFileDescriptors
        expr: process_open_fds{job="coordd"} / process_max_fds > 0.8
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses over 80 % of its file descriptors; then new connections wait"
          action: Raise LimitNOFILE=, or close connections.
      - alert: CoorddLockStuck
        # Only the leader reports locks. The window spans the samples in which waiters with a timeout happen to be away.
        expr: max without (instance) (max_over_time(coordd_lock_blocked_seconds[5m])) > 3600
        labels: {severity: warning}
        annotations:
          summary: Clients wait for a lock or semaphore that has kept the same holders for {{ $value | humanizeDuration }}
          action: coordctl locks shows the host and process of each holder. Look for an old one with waiters, and see docs/guides/stuck-lock.md.
      - alert: CoorddShardsUnowned
        # The metric leaves out shards that are just moving. The window spans a change of the leader, which samples once a minute.
        expr: max without (instance) (max_over_time(coordd_unowned_shards[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Shards have had no owner for several minutes ({{ $value }} in total)"
          action: coordctl locks lists the unowned shards at its end. Look for another program that holds their locks, and at the logs of the workers.
      # Only the leader reports jobs and services, so these alerts drop the instance. Names need --metrics extensive.
      - alert: CoorddJobFailed
        expr: max without (instance) (coordd_jobs_failed) > 0
        labels: {severity: warning}
        annotations:
          summary: 'The last run of {{ or $labels.name "a job" }} has failed'
          action: coordctl status jobs names the job, its host and the remedy. To repeat a failed run after the repair, run coordctl jobs retry and start the job.
      - alert: CoorddJobOverdue
        expr: max without (instance) (coordd_jobs_overdue_seconds) > 15 * 60
        labels: {severity: warning}
        annotations:
          summary: 'No host has run {{ or $labels.name "a job" }}, which was due {{ $value | humanizeDuration }} ago'
          action: coordctl jobs names the job. Check its timers, and whether its last run hangs. If the job is retired, run coordctl jobs forget.
      - alert: CoorddServiceWithoutLeader
        expr: max without (instance) (coordd_services_leaderless) > 0
        for: 3m
        labels: {severity: page}
        annotations:
          summary: 'No machine runs {{ or $labels.name "a service that has candidates" }}'
          action: locksmithctl service list names the service, and says why its candidates do not lead.
      - alert: CoorddServiceCleanupFailed
        expr: max without (instance) (coordd_services_cleanup_failed) > 0
        labels: {severity: page}
        annotations:
          summary: 'The stop of {{ or $labels.name "a service" }} has failed, so a machine may still have its mount or its address'
          action: coordctl status services names the machine. Reboot it, or remove what is left there.
      - alert: CoorddJobsNotChecked
        expr: max without (instance) (coordd_jobs_search_failed) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The leader cannot read all jobs and services, so alerts about them may be missing
          action: coordctl du /coordd/ shows which locks and elections take the space. Until they shrink, look at coordctl jobs.
