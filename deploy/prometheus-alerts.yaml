# Alert rules for Portolan: add this file to `rule_files:` of Prometheus. The job that scrapes the ops ports of the
# nodes must have the name `portolan` and an interval of about 15 s. METRICS.md describes the metrics.
#
# severity critical: act now; severity warning: act within a working day. runbook: the section with further steps.
groups:
  - name: portolan-cluster
    rules:
      - alert: PortolanGone
        expr: absent(portolan_node_info)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Prometheus scrapes no Portolan node.
          description: >-
            Either all nodes are down, or Prometheus cannot reach their ops ports (9100, on loopback by default). Check
            the targets page of Prometheus first, then the logs of the nodes.
          runbook: docs/troubleshooting.md#connections-between-the-nodes

      - alert: PortolanScrapeFails
        expr: up{job="portolan"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Prometheus cannot scrape {{ $labels.instance }}.
          description: >-
            The process is down, or its ops port is not reachable. If `portolan cluster status` shows the node as up,
            check the network path to its ops port.
          runbook: docs/troubleshooting.md#connections-between-the-nodes

      - alert: PortolanStatesDiffer
        expr: max(portolan_warnings{warning="states_differ"}) > 0
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: Nodes that have applied the same log entries hold different metadata.
          description: >-
            This is the most severe fault: one of the nodes serves wrong data. A node that differs from the majority
            stops itself and logs the reason; replace it by one with an empty data folder. `portolan cluster status`
            names the nodes, and the action if none stops.
          runbook: docs/nodes.md#replace-a-lost-node

      - alert: PortolanSplit
        expr: max(portolan_warnings{warning=~"later_epoch|earlier_epoch"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The cluster has two parts that accept different pushes.
          description: >-
            Nodes that a recovery has given up have elected a leader of their own. Let them follow the recovered part
            with `portolan cluster recover --rejoin`, and compare their data.
          runbook: docs/recovery.md#the-cluster-has-two-parts

      - alert: PortolanProfileDiffers
        expr: max(portolan_warnings{warning="profile_differs"}) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: A node has another cluster.profile than the leader.
          description: >-
            Nodes with different timeouts can cause needless elections. `portolan cluster status` names the node;
            correct its configuration and restart it.
          runbook: docs/configuration.md#cluster

      - alert: PortolanClockOff
        expr: max(portolan_warnings{warning=~"clock_off|clocks_leapt"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The clock of a node is wrong.
          description: >-
            `portolan cluster status` shows the node and the offset of its clock. The cluster time does not follow a
            single wrong clock, but the log of the node and its certificate checks do. Check the time synchronization of
            the machine.
          runbook: docs/troubleshooting.md#clocks

      - alert: PortolanNoMajority
        expr: max(portolan_raft_voters_up) < floor(max(portolan_raft_voters) / 2) + 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "All pushes fail: too few voters answer ({{ $value }})."
          description: >-
            Pulls continue. Tags may be stale, and the responses say so. Run `portolan cluster status` against any
            remaining node: it lists the missing voters with their addresses and the reason why each does not answer.
            Restore enough of them for a majority, each with its existing data folder.
          runbook: docs/troubleshooting.md#restore-a-majority

      - alert: PortolanNoLeader
        expr: max(portolan_raft_has_leader) == 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: The cluster has no leader; pushes get 503.
          description: >-
            Pulls continue. Tags may be stale, and the responses say so. If PortolanNoMajority fires too, follow its
            description. Otherwise a majority answers, but elects no leader: check the network between the voters and
            the fsync times of their disks (portolan_raft_fsync_seconds). An election normally takes a few seconds.
          runbook: docs/troubleshooting.md#restore-a-majority

      - alert: PortolanCutOff
        expr: portolan_raft_has_leader == 0 and on () max(portolan_raft_has_leader) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} knows no leader, but other nodes do."
          description: >-
            The node is in the minority of a network partition, or other nodes refuse its messages. It continues to
            serve its local data; its tags may be stale. Check its connection to the peer ports of the other nodes, and
            search its log for "a peer refused this node".
          runbook: docs/troubleshooting.md#connections-between-the-nodes

      # Nodes with a leader report the committed state of each node. Without a leader, each node reports its own view. A
      # node in maintenance returns automatically, or its maintenance ends by time.
      - alert: PortolanNodeDown
        expr: >-
          max by (name, region) (
            portolan_node_up
            and on (instance) (portolan_raft_has_leader == on () group_left () max(portolan_raft_has_leader))
          ) == 0
          unless on (name, region) max by (name, region) (portolan_node_in_maintenance) == 1
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.name }} in {{ $labels.region }} is down."
          description: >-
            The node does not answer. Its copies do not count for pushes, and after 15 minutes other nodes create them
            again. `portolan cluster status` shows its address and the reason. Start it with `portolan serve` and its
            existing data folder. If the disk is lost, replace the node.
          runbook: docs/nodes.md#replace-a-lost-node

      - alert: PortolanOneMoreFailureStopsWrites
        expr: >-
          max(portolan_raft_voters_up) == floor(max(portolan_raft_voters) / 2) + 1
          and max(portolan_raft_voters) >= 3
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: Only {{ $value }} voters are up; one more failure stops all pushes.
          description: >-
            Pushes require a majority of the voters. Restore the missing voters before you restart or change another
            node.
          runbook: docs/troubleshooting.md#restore-a-majority

      - alert: PortolanRedundancyLost
        expr: >-
          max(portolan_raft_voters_up) == floor(max(portolan_raft_voters) / 2) + 1
          and max(portolan_raft_voters) >= 3
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: Only {{ $value }} voters have been up for 15 minutes; one more failure stops all pushes.
          description: >-
            A restart does not take this long. Restore the missing voters now: `portolan cluster status` shows their
            addresses and the reason why they do not answer.
          runbook: docs/troubleshooting.md#restore-a-majority

      - alert: PortolanFewVoters
        expr: max(portolan_warnings{warning="few_voters"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: One more failure may stop all pushes, although the cluster has enough nodes to survive it.
          description: >-
            Fewer than three nodes vote. `portolan cluster voters` shows the reason: an operator selects the voters,
            some nodes lag behind, or the upgrade is not finished. `portolan cluster voters auto` lets the cluster
            select them.
          runbook: docs/nodes.md#votes

      - alert: PortolanNodeCannotJoin
        expr: max(portolan_warnings{warning=~"not_admitted|unlisted_node|not_in_group"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A node cannot join the cluster.
          description: >-
            `portolan cluster status` names the node and the remedy. With cluster.members, the other nodes read the new
            entry only when they restart: restart them one by one.
          runbook: docs/nodes.md#add-a-node

      - alert: PortolanMemberListOutdated
        expr: max by (instance) (portolan_warnings{warning="member_list_outdated"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: cluster.members of {{ $labels.instance }} has an old name or address of another node.
          description: >-
            The node works, but its next start may fail. On this node, `portolan cluster status` shows the entry.
            Correct it, then restart the node.
          runbook: docs/member-list.md#change-the-address-of-a-node

      - alert: PortolanOperationOverdue
        expr: max by (operation) (portolan_operations{operation=~"drain|removal|replacement|join|vote_change|ca_rotation"}) > 0
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: "A change of the cluster has been in progress for a day ({{ $labels.operation }})."
          description: >-
            `portolan cluster status` shows its progress, its estimated end and the command that cancels it. A drain
            that does not advance lacks space or nodes for its copies. A drained node stays until you remove it or
            cancel the drain.
          runbook: docs/nodes.md#changes-in-progress

      - alert: PortolanElectionsRepeat
        expr: max(changes(portolan_raft_term[15m])) > 3
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} elections within 15 minutes."
          description: >-
            Each election stops writes for some seconds. The leader is overloaded, its disk syncs slowly, or the network
            between the voters drops packets: compare portolan_raft_fsync_seconds and portolan_peer_round_trip_seconds
            with the heartbeat interval of cluster.profile (lan 200 ms, wan 500 ms, global 1000 ms).
          runbook: docs/troubleshooting.md#slow-or-damaged-disks

      - alert: PortolanStateLags
        expr: portolan_raft_committed_index - portolan_raft_applied_index > 1000
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} log entries behind."
          description: >-
            Reads through the node wait until it has caught up. If it is more than reads.ready_lag_entries behind, it
            reports that it is not ready. After a restart, the node is catching up. Otherwise check its disk
            (portolan_raft_apply_seconds, portolan_rocksdb_stall_microseconds_total).
          runbook: docs/troubleshooting.md#slow-or-damaged-disks

      # A node that is down is silent too. The network is at fault only if the cluster counts the silent node as up.
      - alert: PortolanPeerSilent
        expr: >-
          portolan_peer_silence_seconds > 30 and on (peer)
          label_replace(
            max by (node) (
              portolan_node_up
              and on (instance) (portolan_raft_has_leader == on () group_left () max(portolan_raft_has_leader))
            ),
            "peer", "$1", "node", "(.*)"
          ) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.peer }} has not answered {{ $labels.instance }} for {{ $value | humanizeDuration }}.
          description: >-
            Both nodes run, so the connection between them is broken in at least one direction. Blobs take another path
            meanwhile. Check firewalls and routes between their peer ports; `portolan cluster status` shows the
            addresses.
          runbook: docs/troubleshooting.md#connections-between-the-nodes

      - alert: PortolanPeerRefused
        expr: sum by (instance, by, reason) (increase(portolan_peer_refused_total[10m])) > 5
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} reports refused messages (refused by: {{ $labels.by }}, reason:
            {{ $labels.reason }}).
          description: >-
            A node runs with the data folder of another node, with an old copy of its own, or with the certificates or
            addresses of another cluster. The logs of both nodes have the reason with both values. Stop the node with
            the wrong data folder or configuration.
          runbook: docs/troubleshooting.md#connections-between-the-nodes

      - alert: PortolanProposalsFail
        expr: sum by (instance) (rate(portolan_propose_seconds_count{result=~"no_leader|unknown"}[5m])) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Writes through {{ $labels.instance }} end without an outcome.
          description: >-
            Clients get 503 and retry. If PortolanNoLeader or PortolanCutOff fires too, follow its description.
            Otherwise the voters are too slow: check their fsync and round-trip times.
          runbook: docs/troubleshooting.md#restore-a-majority

      - alert: PortolanWritesSlow
        expr: >-
          histogram_quantile(0.99, sum by (le, instance) (rate(portolan_propose_seconds_bucket{result="done"}[5m]))) > 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 1 % of the writes through {{ $labels.instance }} take longer than {{ $value | humanizeDuration }}.
          description: >-
            A write takes one round trip to a majority of the voters, and a sync on each of them. Compare
            portolan_raft_fsync_seconds, portolan_peer_round_trip_seconds and portolan_raft_apply_seconds.
          runbook: docs/troubleshooting.md#slow-or-damaged-disks

      - alert: PortolanSnapshotOverdue
        expr: portolan_raft_log_bytes > 2 * portolan_raft_log_limit_bytes
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The Raft log of {{ $labels.instance }} has {{ $value | humanize1024 }}B, more than twice its limit.
          description: >-
            The node creates no snapshot, or it keeps the log because it is sending a snapshot
            (portolan_raft_snapshot_transfers). Search its log for "the log was not compacted", and check its free disk
            space.
          runbook: docs/troubleshooting.md#slow-or-damaged-disks

      - alert: PortolanVersionsDiffer
        expr: count(count by (version) (portolan_node_info)) > 1
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: The nodes have been running {{ $value }} different versions for a day.
          description: >-
            Finish the upgrade or revert it. The table of nodes in the dashboard shows the version of each node.
          runbook: docs/upgrade.md#steps

  - name: portolan-replication
    rules:
      - alert: PortolanRegionBehind
        expr: max by (from, to) (portolan_replication_lag_seconds) > 600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.to }} lacks blobs that {{ $labels.from }} has had for {{ $value | humanizeDuration }}."
          description: >-
            Pulls in {{ $labels.to }} still work: its nodes stream the blobs from another region. Blobs with copies in
            one region only would be lost with that region. Check the queue, the failing sources and the free disk space
            of the nodes in {{ $labels.to }}.
          runbook: docs/troubleshooting.md#missing-copies

      - alert: PortolanRegionFarBehind
        expr: max by (from, to) (portolan_replication_lag_seconds) > 7200
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.to }} is {{ $value | humanizeDuration }} behind {{ $labels.from }}."
          description: >-
            The region does not catch up. Either no node of {{ $labels.to }} fetches blobs (down, or disk
            full: see the other alerts), or the link is too slow for the rate of pushes: compare
            portolan_replication_lag_bytes over time.
          runbook: docs/troubleshooting.md#missing-copies

      - alert: PortolanOneRegionHoldsAll
        expr: max by (region) (portolan_rpo_oldest_seconds) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            Some blobs have been in {{ $labels.region }} only for {{ $value | humanizeDuration }}; they would be lost
            with it.
          description: >-
            `portolan rpo` lists the images. Either the copies do not arrive in other regions (see the other alerts and
            `portolan image status`), or the settings of the repositories place copies in {{ $labels.region }} only
            (`portolan repo ls`). In the second case, add a region to the settings, or silence this alert for the
            region.
          runbook: docs/troubleshooting.md#missing-copies

      - alert: PortolanUnreachableBlobs
        expr: max by (region) (portolan_rpo_unreachable_blobs) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} blobs of {{ $labels.region }} are unreachable: no node with a copy answers."
          description: >-
            Pulls of their images fail. No blob is lost yet: restore a node of {{ $labels.region }} that has copies.
            `portolan rpo` lists the images. If a node is lost permanently, push its images again.
          runbook: docs/troubleshooting.md#missing-copies

      - alert: PortolanDamagedImages
        expr: max(portolan_rpo_damaged_blobs) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} blobs have no copy left."
          description: >-
            Pulls of their images fail. `portolan rpo` lists the images; push them again. If a node that had copies is
            only down, restore it first.
          runbook: docs/troubleshooting.md#missing-copies

      - alert: PortolanCopiesMissing
        expr: max by (region) (portolan_replication_missing_copies) > 0
        for: 2h
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} copies have been missing in {{ $labels.region }} for two hours."
          description: >-
            Placement requires these copies, but no node has created them. Check portolan_replication_queue and
            portolan_replication_fetches_total (transfers by result) of the nodes in the region.
          runbook: docs/troubleshooting.md#missing-copies

      - alert: PortolanQueueStuck
        expr: >-
          portolan_replication_queue > 0
          and on (instance) increase(portolan_replication_copies_total[30m]) == 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lacks {{ $value }} blobs and has copied none for 30 minutes."
          description: >-
            Its reads from other nodes fail (portolan_replication_source_failures_total), its disk is full, or no leader
            commits its finished copies (portolan_replication_unconfirmed).
          runbook: docs/troubleshooting.md#missing-copies

      - alert: PortolanWrongDelta
        expr: sum by (instance) (increase(portolan_replication_deltas_total{outcome="wrong"}[15m])) > 0
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} rebuilt wrong bytes from a delta."
          description: >-
            The node discarded them, and fetched the layer itself. An earlier layer is probably damaged on either side:
            run `portolan scrub --now`, for a site at its hub.
          runbook: docs/deltas.md#see-the-effect

      - alert: PortolanWrongBytes
        expr: sum by (instance, peer) (increase(portolan_replication_wrong_bytes_total[15m])) > 0
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} received data with a wrong digest from node {{ $labels.peer }}."
          description: >-
            The receiver discarded the data, and no client got it. Node {{ $labels.peer }} verifies its file again. Its
            disk or its memory is faulty, or something on the network path changes data: check the hardware and the log
            of node {{ $labels.peer }}.
          runbook: docs/troubleshooting.md#slow-or-damaged-disks

      - alert: PortolanDamagedFile
        expr: sum by (instance) (increase(portolan_replication_damaged_total[15m])) > 0
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} found damaged blob files on its disk."
          description: >-
            The node moves them to quarantine/ in its data folder and fetches the blobs again from other nodes. An edge
            node deletes them. A disk that damages one file damages more: check it (SMART, kernel log) and replace it.
          runbook: docs/troubleshooting.md#slow-or-damaged-disks

      - alert: PortolanCheckOverdue
        expr: portolan_scrub_last_seconds > 90 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not completed a scrub for {{ $value | humanizeDuration }}."
          description: >-
            Damage to blobs that no client pulls stays unnoticed. `portolan scrub` shows the progress. If the node has
            too many blobs for the rate of the scrub, raise replication.scrub_bytes_per_second.
          runbook: docs/troubleshooting.md#slow-or-damaged-disks

  - name: portolan-serving
    rules:
      - alert: PortolanRequestsFail
        expr: >-
          sum by (instance) (rate(registry_http_requests_total{code=~"5.."}[5m]))
          / sum by (instance) (rate(registry_http_requests_total[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.instance }} fail."
          description: >-
            503 without a leader and 507 on a full disk have their own alerts. For other errors, take the id of a
            request with status 5xx from the log, and read the log lines with this id. Clients may use another node
            meanwhile.
          runbook: docs/troubleshooting.md#failed-and-slow-requests

      - alert: PortolanTagReadsSlow
        expr: >-
          histogram_quantile(0.99, sum by (le, instance)
          (rate(registry_http_request_duration_seconds_bucket{handler="manifest", method="get"}[5m]))) > 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            1 % of the manifest reads through {{ $labels.instance }} take longer than {{ $value | humanizeDuration }}.
          description: >-
            The leader confirms reads by tag: check portolan_read_index_seconds and the round trips to the leader. Reads
            by digest use the local disk: check portolan_rocksdb_block_cache_misses_total.
          runbook: docs/troubleshooting.md#failed-and-slow-requests

      - alert: PortolanStaleAnswers
        expr: sum by (instance) (increase(portolan_stale_answers_total[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} serves tags that no leader has confirmed."
          description: >-
            The responses have a Warning header, and the tags may be out of date. The node does not reach the leader
            within reads.linearizable_timeout_ms: see PortolanCutOff and PortolanNoLeader.
          runbook: docs/troubleshooting.md#failed-and-slow-requests

      - alert: PortolanTooManyRequests
        expr: sum by (instance) (rate(registry_http_requests_total{code="429"}[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} requests per second."
          description: >-
            The limits of the node ([limits] in its configuration) are reached. Distribute the clients over more nodes,
            or raise the limits.
          runbook: docs/troubleshooting.md#failed-and-slow-requests

  - name: portolan-disk
    rules:
      - alert: PortolanDiskFull
        expr: portolan_disk_free_bytes < portolan_disk_reserve_bytes
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses uploads: the disk is full ({{ $value | humanize1024 }}B free)."
          description: >-
            The remaining space is reserved for metadata. Pulls continue, pushes through this node get 507, and it
            stores no further copies. Free space or enlarge the disk; no restart is needed.
          runbook: docs/troubleshooting.md#full-disk

      - alert: PortolanNoRoomForUploads
        expr: >-
          max(portolan_warnings{warning="disk_full"}) > 0
          unless on () (portolan_disk_free_bytes < portolan_disk_reserve_bytes)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: A node has recently refused an upload or a copy for lack of space.
          description: >-
            Its free space is just above the reserve, because a refused upload frees its bytes. `portolan cluster
            status` names the node. Free space or enlarge the disk.
          runbook: docs/troubleshooting.md#full-disk

      - alert: PortolanNodeSick
        expr: max by (warning) (portolan_warnings{warning=~"disk_failing|node_not_ready|node_stale"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A node answers, but cannot do its work ({{ $labels.warning }})."
          description: >-
            Load balancers avoid it; its other clients fail. `portolan cluster status` names the node and the reason.
          runbook: docs/troubleshooting.md#sick-nodes

      - alert: PortolanNodeDegraded
        expr: max by (warning) (portolan_warnings{warning=~"requests_failing|copies_missing|certificate_refused"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A node refuses requests or a new certificate, or has lost blob files ({{ $labels.warning }})."
          description: >-
            It passes its health checks. `portolan cluster status` names the node, and its log has the details.
          runbook: docs/troubleshooting.md#sick-nodes

      - alert: PortolanPushesBlocked
        expr: max by (warning) (portolan_warnings{warning="pushes_blocked"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Too few regions are up for the pushes to a prefix.
          description: >-
            `portolan cluster status` names the prefix, the missing nodes, and the command that accepts fewer copies.
          runbook: docs/placement.md#too-few-regions

      - alert: PortolanDiskNearReserve
        expr: portolan_disk_free_bytes < 3 * portolan_disk_reserve_bytes
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of free disk space."
          description: >-
            Below storage.reserve_bytes, the node refuses uploads and stores no further copies. Free space or enlarge
            the disk.
          runbook: docs/troubleshooting.md#full-disk

      - alert: PortolanDiskFillsSoon
        expr: predict_linear(portolan_disk_free_bytes[6h], 86400) < portolan_disk_reserve_bytes
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within a day at the current rate.
          description: Enlarge the disk, or find out which clients push so much (registry_http_request_size_bytes).
          runbook: docs/troubleshooting.md#full-disk

      - alert: PortolanFsyncSlow
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(portolan_raft_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 1 % of the log syncs of {{ $labels.instance }} take longer than {{ $value | humanizeDuration }}.
          description: >-
            Every write waits for a sync of the log. A leader whose syncs take almost as long as the heartbeat interval
            can lose the leadership. Give the data folder its own or a faster disk, and check what else writes to the
            disk.
          runbook: docs/troubleshooting.md#slow-or-damaged-disks

      - alert: PortolanWritesStopped
        expr: max by (instance, database) (portolan_rocksdb_write_stopped) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: RocksDB has stopped all writes to the {{ $labels.database }} database of {{ $labels.instance }}.
          description: >-
            Compaction cannot keep up or has failed: check portolan_rocksdb_level0_files,
            portolan_rocksdb_background_errors and the free disk space. If the node is the leader, restart it with
            SIGTERM: it then transfers the leadership.
          runbook: docs/troubleshooting.md#slow-or-damaged-disks

      - alert: PortolanWritesSlowed
        expr: max by (instance, database) (rate(portolan_rocksdb_stall_microseconds_total[5m])) / 1000000 > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            Writes to the {{ $labels.database }} database of {{ $labels.instance }} wait
            {{ $value | humanizePercentage }} of the time.
          description: >-
            The compaction of RocksDB falls behind, because the disk is too slow for the amount of writes. The dashboard
            has the details.
          runbook: docs/troubleshooting.md#slow-or-damaged-disks

      - alert: PortolanBackgroundErrors
        expr: max by (instance, database) (portolan_rocksdb_background_errors) > 0
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: A flush or compaction of the {{ $labels.database }} database of {{ $labels.instance }} failed.
          description: >-
            The usual cause is a full or faulty disk. Read LOG in the folder of the database (raft/ or state/db-*/).
            When the disk works again, restart the node. If it does not, replace the disk and the node.
          runbook: docs/troubleshooting.md#slow-or-damaged-disks

  - name: portolan-safeguards
    rules:
      - alert: PortolanWorkerFailing
        expr: portolan_worker_failing > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The worker {{ $labels.worker }} fails on {{ $labels.instance }}.
          description: >-
            The node serves without this background work. `portolan cluster status` shows the last error.
          runbook: docs/troubleshooting.md#failing-workers

      - alert: PortolanCredentialsUnreadable
        expr: max(portolan_warnings{warning="credentials_unreadable"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The key of a credential is missing.
          description: >-
            Its uses fail with 503. `portolan cluster encryption status` names it.
          runbook: docs/encryption.md#lost-keys

      - alert: PortolanEncryptionFailing
        expr: max(portolan_warnings{warning="encryption_failing"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A node lacks the master key, or cannot convert its files.
          description: >-
            Its disk may still have plain blobs. `portolan cluster encryption status` names the node and the cause.
          runbook: docs/encryption.md#failures

      - alert: PortolanIntentsExpiring
        expr: max(portolan_warnings{warning="intents_expiring"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Changes of leased tags wait for slow nodes.
          description: >-
            Each one takes 4.4 s longer. `portolan cluster status` names the nodes.
          runbook: docs/reads.md#local-reads

      - alert: PortolanBucketDown
        expr: max(portolan_warnings{warning="bucket_down"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No node of a region can use its bucket.
          description: >-
            Pulls use caches and other regions, and new blobs fill the disks. `portolan storage status` shows the
            answer of the server.
          runbook: docs/object-storage.md#when-the-bucket-fails

      - alert: PortolanBucketUnreached
        expr: max(portolan_warnings{warning="bucket_unreached"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Some nodes cannot use the bucket of their region.
          description: >-
            The other nodes read and write for them. `portolan storage status` shows the nodes and the error.
          runbook: docs/object-storage.md#when-the-bucket-fails

      - alert: PortolanBucketFailing
        expr: max(portolan_warnings{warning="bucket_failing"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A bucket keeps refusing reads, listings or deletions.
          description: >-
            `portolan storage status` shows the answer of the server and the affected images.
          runbook: docs/object-storage.md#when-the-bucket-fails

      - alert: PortolanUpstreamFailing
        expr: max(portolan_warnings{warning="upstream_failing"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: An upstream or its import fails.
          description: >-
            Stored images are still served. `portolan upstream ls` shows the error.
          runbook: docs/upstreams.md#when-the-upstream-fails

      - alert: PortolanTagsWithheld
        expr: max(portolan_warnings{warning="tags_withheld"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A gate has kept a cached tag at an old image for too long.
          description: >-
            Pulls succeed, but get no fixes. `portolan gate withheld` shows why the newer image does not pass.
          runbook: docs/cache-gates.md#a-tag-stays-behind

      - alert: PortolanGateSuspended
        expr: max(portolan_warnings{warning="gate_suspended"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A gate refuses no first pull since a restore or a recovery.
          description: >-
            When the running images have been pulled again, run `portolan gate set PREFIX --merge`.
          runbook: docs/cache-gates.md#after-a-restore

      - alert: PortolanSiteFailing
        expr: max(portolan_warnings{warning="site_failing"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A site cannot follow this cluster.
          description: >-
            It serves its earlier images. `portolan site ls` shows the error.
          runbook: docs/sites.md#when-something-fails

      - alert: PortolanDownstreamFailing
        expr: max(portolan_warnings{warning="downstream_failing"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Another registry does not get the tags of this cluster.
          description: >-
            Deployments that pull from there get old images, or none. `portolan downstream ls` shows the cause.
          runbook: docs/downstreams.md#when-something-fails

      - alert: PortolanWebhookFailing
        expr: max(portolan_warnings{warning="webhook_failing"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: A webhook does not deliver its events.
          description: >-
            Pipelines may not start. `portolan webhook ls` shows the cause.
          runbook: docs/events.md#why-did-my-pipeline-not-start

      - alert: PortolanScanningFails
        expr: max(portolan_scan_problems) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Scans fail, or the vulnerability database is unusable or older than three days.
          description: >-
            New vulnerabilities go unnoticed, and gates may refuse tags. `portolan scan status` shows the cause.
          runbook: docs/scanning.md#when-scans-fail

      - alert: PortolanUsersMissing
        expr: max(portolan_warnings{warning="users_missing"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A directory does not find most of its users.
          description: >-
            They keep their access, because the search may be wrong. `portolan cluster status` names them.
          runbook: docs/sign-in.md#people-who-leave

      - alert: PortolanAuditFailing
        expr: max(portolan_warnings{warning="audit_failing"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: A node cannot write or export its audit log.
          description: >-
            Requests go unrecorded, or with audit.required, the node refuses pushes. `portolan cluster status` names the
            node and the error.
          runbook: docs/audit.md#settings

      - alert: PortolanAuditLinesLost
        expr: sum by (instance) (increase(portolan_audit_lost_events_total[15m])) > 0
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has dropped lines of its audit log."
          description: >-
            Requests arrived faster than the node could record them, so searches of that time are incomplete. Check the
            disk of the node. If pulls cause the load, spread them over more nodes.
          runbook: docs/audit.md#lost-lines

      - alert: PortolanBackupOverdue
        expr: max(portolan_warnings{warning="backup_overdue"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Two backups in a row are missing.
          description: >-
            `portolan cluster status` names the target. Read the log of `portolan backup`, or run it with --retire if
            these backups have ended.
          runbook: docs/backup.md#missing-backups

      - alert: PortolanDeletionWaits
        expr: max(portolan_warnings{warning="deletion_waits"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The cluster was off for more than a day, so its images look unused.
          description: >-
            Retention rules and the trash delete nothing for up to 7 days. Hold the images that you need before then.
            `portolan gc status` shows the end of the wait.
          runbook: docs/deletion.md#after-a-long-stop

      - alert: PortolanDecisionsUndone
        expr: max(portolan_warnings{warning="decisions_undone"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A restore has undone revocations, purges or other protective decisions.
          description: >-
            Revoked secrets may work, and purged images may be served. `portolan cluster recover --decisions` lists and
            repeats the decisions.
          runbook: docs/backup.md#later-decisions

      - alert: PortolanRecoveryUncompared
        expr: max(portolan_warnings{warning="recovery_uncompared"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A node has returned after a recovery, and may have revocations and images that the cluster lacks.
          description: >-
            Revoked secrets may work, and the nodes delete no files. `portolan cluster status` names the node and the
            command that brings back its data.
          runbook: docs/recovery.md#the-majority-is-lost

      - alert: PortolanOutsideRegions
        expr: max(portolan_warnings{warning="outside_regions"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Images are stored outside their permitted regions.
          description: >-
            The cluster has no node in the regions that --never-outside permits. `portolan cluster status` names the
            prefix. Add a node there, and the images move to it.
          runbook: docs/nodes.md#add-a-node

      - alert: PortolanSecretsEnd
        expr: max(portolan_warnings{warning="secrets_end"}) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: Secrets that programs still use end within 3 days.
          description: >-
            `portolan cluster status` names them. Create new ones with `portolan robot rotate`.
          runbook: docs/access.md#secrets

  - name: portolan-process
    rules:
      - alert: PortolanRestarts
        expr: changes(process_start_time_seconds{job="portolan"}[1h]) > 2
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has started {{ $value }} times within an hour."
          description: >-
            The log has the reason of each exit. After a failed sync of the Raft log, the node exits on purpose: check
            its disk.
          runbook: docs/troubleshooting.md#slow-or-damaged-disks

      - alert: PortolanFewFilesLeft
        expr: process_open_fds{job="portolan"} / process_max_fds{job="portolan"} > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors."
          description: At the limit, the node accepts no connections. Raise LimitNOFILE, or lower limits.connections.
          runbook: docs/troubleshooting.md#failed-and-slow-requests

      - alert: PortolanCertificateEndsSoon
        expr: portolan_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: >-
            The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in
            {{ $value | humanizeDuration }}.
          description: >-
            Nodes renew the certificates of the cluster's own CA: if one did not, its log has the reason. `portolan
            cluster trust rotate` replaces this CA (peer_ca). Replace the files of all other certificates yourself; the
            node reloads them automatically.
          runbook: docs/certificates.md#certificates

      - alert: PortolanCertificateEndsNow
        expr: portolan_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: >-
            The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in
            {{ $value | humanizeDuration }}.
          description: >-
            If the node renews it, search the log of the node for the reason why it did not. Otherwise replace its files
            now; the node reloads them automatically. After the expiry, clients refuse the node (public), and other
            nodes refuse a certificate that was made by hand (peer).
          runbook: docs/certificates.md#certificates
