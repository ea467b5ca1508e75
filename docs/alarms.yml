# Prometheus alerting rules. Alerts with the severity `page` need immediate attention, while a
# `ticket` can wait until the next working day. The `problems` annotation lists the related status
# problems. See docs/operating/monitoring.md for setup and docs/reference/metrics.md for how to respond.
groups:
  - name: dfs
    rules:
      - alert: DfsHostDown
        expr: max by (host) (dfs_host_down) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          problems: host_down
          summary: "host {{ $labels.host }} is down; see dfs-cli status"
      - alert: DfsDiskFailed
        expr: max by (disk) (dfs_disk_failed) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          problems: disk_failed
          summary: "{{ $labels.disk }} has failed and its replicas are being recreated; see dfs-cli disks replace"
      - alert: DfsGatewayDown
        expr: max(dfs_problems{kind="gateways_down"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          problems: gateways_down
          summary: "an S3 gateway is down; see dfs-cli status"
      - alert: DfsGatewayOverloaded
        expr: max(dfs_problems{kind="gateway_overloaded"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          problems: gateway_overloaded
          summary: "an S3 gateway keeps rejecting requests; see dfs-cli status"
      - alert: DfsNoGateway
        expr: max(dfs_gateways{state="down"}) > 0 and max(dfs_gateways{state="running"}) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          problems: gateways_down host_down
          summary: "all S3 gateways are down"
      - alert: DfsNodeDown
        expr: count(up{job="dfs"} == 0) unless on () (dfs_healthy == 0 or dfs_maintenance == 1 or dfs_gateways{state="down"} > 0)
        for: 15m
        labels: {severity: ticket}
        annotations:
          problems: unreachable
          summary: "Prometheus cannot scrape {{ $value }} nodes, but the cluster reports no problem"
      - alert: DfsNoLeader
        expr: sum(dfs_raft_is_leader) == 0 or max(dfs_raft_leader_known) == 0 or absent(dfs_raft_is_leader)
        for: 30s
        labels: {severity: page}
        annotations:
          problems: no_leader unreachable
          summary: "there is no metadata leader: files cannot be created, listed or deleted"
      - alert: DfsCriticalProblem
        expr: max by (kind) (dfs_problems{level="critical"}) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          problems: "{{ $labels.kind }}"
          summary: "data cannot be read or written, or may be lost ({{ $labels.kind }}); see dfs-cli status"
      - alert: DfsLastingProblem
        expr: max by (kind) (dfs_problems{level=~"warning|unknown", kind!~"host_down|disk_failed|gateways_down|chunks_under_replicated|metadata_nodes_degraded"}) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          problems: "{{ $labels.kind }}"
          summary: "the cluster has been degraded for 30 minutes ({{ $labels.kind }}); see dfs-cli status"
      - alert: DfsMetadataNodeSilent
        expr: max by (node) (dfs_metadata_node_degraded) > 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          problems: metadata_nodes_degraded
          summary: "{{ $labels.node }} is not responding, is catching up or is not storing log entries; another failure could break the quorum"
      - alert: DfsMetadataDiffers
        expr: max(dfs_raft_members_differing) > 0
        labels: {severity: page}
        annotations:
          problems: metadata_nodes_diverged
          summary: "a metadata node has diverged from the other metadata nodes; see dfs-cli status"
      - alert: DfsBackupOld
        expr: max(dfs_problems{kind="no_recent_backup"}) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          problems: no_recent_backup
          summary: "no storage node has a recent metadata backup, so space cannot be freed"
      - alert: DfsBackupNotRecovered
        expr: max(dfs_problems{kind="backups_not_recovered"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          problems: backups_not_recovered
          summary: "a backup has changes that the last recovery did not restore; see dfs-cli status"
      - alert: DfsElections
        expr: max(increase(dfs_raft_term[10m])) > 5
        labels: {severity: ticket}
        annotations:
          problems: no_leader
          summary: "the leader is changing frequently; check the metadata nodes' disks and network"
      - alert: DfsCertificateExpires
        expr: dfs_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: ticket}
        annotations:
          problems: certificate_expires
          summary: "the certificate for {{ $labels.instance }} expires within 30 days; see dfs-cli certs renew"
      - alert: DfsAuthorityExpires
        expr: min(dfs_authority_expiry_timestamp_seconds) - time() < 30 * 86400
        labels: {severity: ticket}
        annotations:
          problems: authority_expires
          summary: "the certificate authority expires within 30 days; create a new authority"
      - alert: DfsStorageNodeUnreachable
        expr: max(dfs_storage_nodes_unreachable) > 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          problems: storage_nodes_degraded
          summary: "a storage node cannot be reached by its peers; see dfs-cli status"
      - alert: DfsStorageNodeDraining
        expr: dfs_storage_nodes_draining > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          problems: storage_nodes_draining
          summary: "a storage node is draining or waiting to be removed; see dfs-cli status"
      - alert: DfsStorageNodeDead
        expr: max by (node) (dfs_storage_node_dead) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          problems: storage_nodes_degraded
          summary: "{{ $labels.node }} is dead; its chunks are being copied to other nodes"
      - alert: DfsChunksUnavailable
        expr: max(dfs_repair_chunks_unavailable) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          problems: chunks_unavailable
          summary: "some chunks have no intact replica on a live node; dfs-cli fsck --unavailable lists the files"
      - alert: DfsJournalsWaiting
        expr: max(dfs_problems{kind="journals_waiting"}) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          problems: journals_waiting
          summary: "files cannot be used until their journals are replayed; see dfs-cli status"
      - alert: DfsRepairStuck
        expr: max(dfs_repair_chunks_underreplicated) > 0 and max(increase(dfs_repair_copies_total[15m])) == 0 unless on () dfs_maintenance == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          problems: chunks_under_replicated chunks_with_last_copy chunks_unavailable
          summary: "replicas are missing and repair is making no progress; see dfs-cli status"
      - alert: DfsStoreTakesNoChunks
        expr: dfs_store_refuses_chunks == 1 unless on (instance) label_replace(dfs_disk_failed, "instance", "$1", "disk", "(.*)")
        for: 5m
        labels: {severity: ticket}
        annotations:
          problems: storage_disks_full storage_disks_hang storage_nodes_await_key storage_nodes_degraded
          summary: "{{ $labels.instance }} is rejecting new chunks because its disk is full, has failed or is hanging"
      - alert: DfsDiskNearlyFull
        expr: dfs_disk_free_bytes < 1e9 and on (instance) dfs_node_info{role="metadata"}
        for: 1m
        labels: {severity: page}
        annotations:
          problems: metadata_disks_full
          summary: "{{ $labels.instance }} has less than 1 GB free and will stop if its disk fills up"
      - alert: DfsMetadataSpaceLow
        expr: dfs_disk_free_bytes < on (instance) (dfs_raft_required_free_bytes + dfs_raft_state_bytes)
        for: 10m
        labels: {severity: ticket}
        annotations:
          problems: metadata_disks_low
          summary: "the metadata is outgrowing the disk on {{ $labels.instance }}"
      - alert: DfsSpaceLow
        expr: dfs_cluster_usable_free_bytes / dfs_cluster_usable_bytes < 0.15
        for: 10m
        labels: {severity: ticket}
        annotations:
          problems: space_low storage_disks_full
          summary: "less than 15% of the cluster's space is free"
      - alert: DfsNoSpaceForRepair
        expr: max(dfs_problems{kind="no_space_for_repair"}) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          problems: no_space_for_repair
          summary: "there is not enough space to rebuild a failed host, rack or zone"
      - alert: DfsActorRestarts
        # The series of a task appears with its first restart, which `increase` does not see.
        expr: increase(dfs_actor_restarts_total[15m]) > 0 or (dfs_actor_restarts_total > 0 unless dfs_actor_restarts_total offset 15m)
        labels: {severity: ticket}
        annotations:
          problems: actor_restarts
          summary: "{{ $labels.actor }} on {{ $labels.instance }} failed and was restarted; see its log"
      - alert: DfsRequestPanics
        expr: increase(dfs_request_panics_total[15m]) > 0
        labels: {severity: ticket}
        annotations:
          problems: actor_restarts
          summary: "a request to {{ $labels.instance }} failed because of a bug; see its log"
      - alert: DfsDiskDamaged
        expr: increase(dfs_chunks_damaged_total[1d]) + increase(dfs_chunk_read_errors_total[1d]) > 0
        labels: {severity: ticket}
        annotations:
          problems: storage_disk_errors
          summary: "{{ $labels.instance }} has damaged or unreadable chunks, which repair will replace"
      - alert: DfsRepairIndexIncomplete
        expr: dfs_repair_unindexed_groups_total > 0
        labels: {severity: ticket}
        annotations:
          problems: repair_index_incomplete
          summary: "some chunks are missing from the repair index; see the log on {{ $labels.instance }}"
      - alert: DfsQuotaNearlyFull
        expr: max(dfs_quotas_nearly_full) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          problems: quotas_nearly_full
          summary: "{{ $value }} quotas are at least 90% full; see dfs-cli quota"
      - alert: DfsClocksDisagree
        expr: max(dfs_problems{kind="clocks_disagree"}) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          problems: clocks_disagree
          summary: "the clocks of the metadata nodes differ; see dfs-cli status"
      - alert: DfsSnapshotsLate
        expr: max(dfs_problems{kind="snapshots_late"}) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          problems: snapshots_late
          summary: "a scheduled snapshot was missed; see dfs-cli snapshot list"
      - alert: DfsMirrorStopped
        expr: max(dfs_problems{kind=~"mirror_fails|mirror_late"}) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          problems: mirror_fails mirror_late
          summary: "a mirror is failing or has fallen behind; see dfs-cli mirror status at both sites"
      - alert: DfsMirrorInDoubt
        expr: max(dfs_problems{kind=~"mirror_unconfirmed|mirror_differs"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          problems: mirror_unconfirmed mirror_differs
          summary: "a mirror differs from its source, or is read-only after a recovery; see dfs-cli status"
      - alert: DfsTargetBehind
        expr: max(dfs_problems{kind=~"target_lags|target_missed_events"}) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          problems: target_lags target_missed_events
          summary: "a webhook lags behind or has missed events; see dfs-cli notify list"
      - alert: DfsAuditLogFails
        expr: dfs_audit_log_failing > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          problems: audit_log_fails
          summary: "a metadata node cannot write its audit log"
      - alert: DfsParityDisputed
        expr: max(dfs_problems{kind="parity_disputed"}) > 0
        labels: {severity: ticket}
        annotations:
          problems: parity_disputed
          summary: "storage nodes computed different parity, so one may have faulty RAM; see dfs-cli status"
      - alert: DfsCodingHeldBack
        expr: max(dfs_problems{kind="coding_held_back"}) > 0
        for: 6h
        labels: {severity: ticket}
        annotations:
          problems: coding_held_back
          summary: "erasure coding is not converting any data; see dfs-cli erasure status"
      - alert: DfsWastefulFiles
        expr: max(dfs_problems{kind="wasteful_files"}) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          problems: wasteful_files
          summary: "unused data in edited files may soon block writes under a quota; see dfs-cli status"
      - alert: DfsSlowDisk
        expr: |
          histogram_quantile(0.99, sum by (instance, operation, le) (
            rate(dfs_disk_operation_duration_seconds_bucket{operation=~"fsync|commit"}[5m]))) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          problems: storage_nodes_slow node_overloaded
          summary: "1% of all {{ $labels.operation }} operations on {{ $labels.instance }} take more than 0.5 s"
      - alert: DfsOverloaded
        expr: sum by (instance, service) (rate(dfs_requests_rejected_total{reason="overloaded"}[5m])) > 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          problems: node_overloaded
          summary: "{{ $labels.instance }} is rejecting requests for {{ $labels.service }} because it is overloaded"
      - alert: DfsClientShare
        expr: sum by (instance, service) (rate(dfs_requests_rejected_total{reason="client_share"}[5m])) > 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          problems: node_overloaded
          summary: "{{ $labels.instance }} is rejecting requests for {{ $labels.service }} from a client that is exceeding its share"
      - alert: DfsHeartbeatsFail
        expr: rate(dfs_heartbeats_total{outcome="failed"}[5m]) > 0.05
        for: 5m
        labels: {severity: ticket}
        annotations:
          problems: storage_nodes_degraded no_leader
          summary: "{{ $labels.instance }} cannot reach the metadata leader"
      - alert: DfsCopiesPending
        expr: dfs_pending_copies > 1000 unless on () (dfs_host_down or dfs_maintenance == 1)
        for: 30m
        labels: {severity: ticket}
        annotations:
          problems: chunks_under_replicated
          summary: "{{ $labels.instance }} has had pending copies for 30 minutes because their target is down or slow"
      - alert: DfsGarbage
        expr: sum by (instance, reason) (rate(dfs_endpoint_rejections_total{reason!="hello"}[10m])) > 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          problems: invalid_requests
          summary: "{{ $labels.instance }} is rejecting malformed or unauthorised requests ({{ $labels.reason }})"
