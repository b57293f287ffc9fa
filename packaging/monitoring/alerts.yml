# Prometheus alert rules for the database. The scrape job is expected to be named kontiki.
groups:
  - name: kontiki
    rules:
      - alert: KontikiNodeDown
        expr: up{job="kontiki"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: The node does not answer scrapes.
          description: Start it. If its data is lost, run kontiki member replace.
      - alert: KontikiMajorityDown
        expr: avg by (job) (up{job="kontiki"}) <= 0.5
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Half or more of the nodes do not answer scrapes.
          description: Start them. Only if they are lost for good, see kontiki recover --help.
      - alert: KontikiSlotsUnavailable
        expr: kontiki_slots_unavailable > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Some keys can be neither read nor written.
          description: kontiki status names the groups without a majority, and their nodes.
      - alert: KontikiZonesMissing
        expr: kontiki_zones_missing > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Writes wait, because a commit must span more zones than are available.
          description: Restore the zone, or lower the number with kontiki cluster zones commit.
      - alert: KontikiReplicaDiverged
        expr: kontiki_replica_diverged == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: A replica on this node holds other data than the rest of its group.
          description: kontiki verify names the slots. Keep the node's directory, and replace the node.
      - alert: KontikiNodeLostData
        expr: max by (job) (kontiki_problems{kind="lost_data"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: A member has returned without its data, and its peers refuse it.
          description: kontiki status names the node. Run kontiki member replace.
      - alert: KontikiNodeTrouble
        expr: kontiki_problems{kind="trouble"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The node reports a problem of its disk, links, replicas or archive.
          description: kontiki status and the node's console describe it.
      - alert: KontikiLinkDown
        expr: kontiki_peers_relayed > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: This node reaches a peer only through a third, which is now a single point of failure.
          description: kontiki status names the link. Repair the network between the two nodes.
      - alert: KontikiUnderReplicated
        expr: kontiki_groups_under_replicated > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Some groups have fewer live replicas than they should.
          description: kontiki status names the missing nodes.
      - alert: KontikiDiskFull
        expr: kontiki_disk_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The node's disk is full.
          description: Enlarge the disk, or delete keys.
      - alert: KontikiDiskLow
        expr: kontiki_disk_free_bytes - kontiki_disk_reserve_bytes < 0.1 * kontiki_disk_size_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Less than a tenth of the node's disk is left for writes.
          description: Enlarge the disk, or delete keys.
      - alert: KontikiDiskFillingUp
        expr: >-
          predict_linear(kontiki_disk_free_bytes[1h], 4 * 3600) < kontiki_disk_reserve_bytes
          and kontiki_disk_free_bytes < 0.5 * kontiki_disk_size_bytes
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: At the last hour's rate, the node's disk is full within four hours.
          description: Enlarge the disk, or find what is writing.
      - alert: KontikiNoRoomToCompact
        expr: kontiki_disk_free_bytes < kontiki_engine_disk_bytes
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The disk has no room for a copy of the data, so deleted keys may not free their space.
          description: Enlarge the disk to three times the data.
      - alert: KontikiMemoryHigh
        expr: process_resident_memory_bytes > 0.9 * kontiki_memory_limit_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The node uses over 90 % of the memory that it may.
          description: Lower engine-memory, or raise the limit.
      - alert: KontikiOpenFilesHigh
        expr: process_open_fds{job="kontiki"} > 0.8 * process_max_fds
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The node uses over 80 % of its file descriptors.
          description: Raise LimitNOFILE, or find the client that leaks connections.
      - alert: KontikiSlowDisk
        expr: kontiki_wal_fsync_seconds{quantile="0.99"} > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Syncing the log is slow, and so are writes.
          description: Give the node a faster disk, or one of its own.
      - alert: KontikiFollowerBehind
        expr: kontiki_group_peer_lag_entries > 10000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A member does not catch up with the leader.
          description: Check that member's disk and network.
      - alert: KontikiFrequentElections
        expr: delta(kontiki_group_term[10m]) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A group keeps electing leaders.
          description: Check the network and the disks, or raise election-timeout.
      - alert: KontikiArchiveLagging
        # The median: a node that keeps restarting reports its uptime.
        expr: quantile by (job) (0.5, kontiki_archive_lag_seconds) > 30
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Recent writes are not in the archive.
          description: The leader's log names the cause, unless its first full backup is still running.
      - alert: KontikiClockSkew
        expr: abs(kontiki_clock_ahead_seconds) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A member's clock is off by more than a second.
          description: Run an NTP client on that machine.
      - alert: KontikiCertificateExpiring
        expr: kontiki_certificate_ends_seconds - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The node's certificate expires within two weeks.
          description: Replace its files; the node reloads them.
      - alert: KontikiUpgradeIncomplete
        expr: kontiki_feature_level < kontiki_feature_level_supported
        for: 1d
        labels: { severity: info }
        annotations:
          summary: Some nodes still run an older release.
          description: kontiki status names them.
