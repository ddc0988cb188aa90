# Alert rules for Prometheus on the metrics of chitchat; docs/prometheus.md explains them.
# They need a scrape interval of at most one minute.
groups:
  - name: chitchat
    rules:
      # Nodes are scraped at different moments, so their counts differ throughout a rollout. What can be
      # compared are the steady nodes: those that were running 150 s ago, have been scraped in the last
      # 75 s, and have not restarted. All of them ran in the 75 s between, when each was scraped.
      - record: chitchat:steady_node
        expr: |
          present_over_time(chitchat_gossip_rounds_total[75s])
            and chitchat_gossip_rounds_total offset 150s
            unless resets(chitchat_gossip_rounds_total[4m]) > 0

      # So each steady node must have seen at least that many live nodes, itself included.
      - alert: ChitchatNodesDisagree
        expr: |
          min by (cluster_id) (
            max_over_time(chitchat_nodes{status="alive"}[150s]) and ignoring (status) chitchat:steady_node
          ) < count by (cluster_id) (group by (cluster_id, node_id) (chitchat:steady_node))
          or
          max by (cluster_id) (
            min_over_time(chitchat_nodes{status="duplicate"}[150s]) and ignoring (status) chitchat:steady_node
          ) > 0
        labels:
          severity: critical
        annotations:
          summary: "Nodes of cluster {{ $labels.cluster_id }} disagree on which nodes are alive"
          description: "The network is partitioned, a node is cut off, or two processes run under one node id. Compare chitchat_nodes of the nodes."

      # In a rollout, some nodes are always down. Each node that has just started makes up for one.
      - record: chitchat:present_nodes
        expr: |
          max by (cluster_id) (chitchat_nodes{status="alive"})
            + count by (cluster_id) (
              group by (cluster_id, node_id) (
                present_over_time(chitchat_gossip_rounds_total[75s]) unless chitchat:steady_node
              )
            )
          or
          max by (cluster_id) (chitchat_nodes{status="alive"})

      # Unless you record chitchat:expected_nodes, all members that have not left are expected.
      - alert: ChitchatNodesMissing
        expr: |
          (
            max by (cluster_id) (chitchat:expected_nodes)
            or
            min by (cluster_id) (sum without (status) (chitchat_nodes{status=~"alive|dead"}))
          ) > (chitchat:present_nodes or 0 * max by (cluster_id) (chitchat:expected_nodes))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.cluster_id }} has fewer than {{ $value }} live nodes"
          description: "`chitchat members` lists the nodes that are dead or have left. Start them, or check their network. If they are gone for good, use `chitchat forget`, or lower the expected size."

      # The lag drops whenever an update arrives, so a single low sample must not reset the alert.
      - alert: ChitchatReplicaLags
        expr: quantile_over_time(0.5, chitchat_replica_lag_seconds[5m]) > 2
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Writes reach {{ $labels.node_id }} in cluster {{ $labels.cluster_id }} {{ $value | humanizeDuration }} late"
          description: "`chitchat doctor` on that node names the member and its largest changing key. Write that key less often, split it into smaller keys, or add bandwidth."

      # SPIRE and cert-manager renew well before the last quarter of the lifetime. Vault Agent does not:
      # lower its lease_renewal_threshold to 0.6, or remove this rule.
      #
      # For long-lived certificates, the limit is 8 % of the lifetime, between one and four weeks. That
      # leaves time to renew by hand, and comes after a renewal at 90 %, or 30 days before expiry.
      - alert: ChitchatCertificateNotRenewed
        expr: |
          chitchat_certificate_expiry_timestamp_seconds - time() < clamp(
            (chitchat_certificate_expiry_timestamp_seconds - chitchat_certificate_start_timestamp_seconds) * 0.08,
            7 * 24 * 3600,
            28 * 24 * 3600
          )
          and
          chitchat_certificate_expiry_timestamp_seconds - time()
            <= (chitchat_certificate_expiry_timestamp_seconds - chitchat_certificate_start_timestamp_seconds) / 4
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.node_id }} in cluster {{ $labels.cluster_id }} has not been renewed"
          description: "At least three quarters of its lifetime have passed. Renew it, or check that its issuer will."

      # Vault Agent renews at 90 % of the lifetime, plus jitter, so only the last 3 % are critical. For
      # nodes that do not report the start of their certificate, the seven days alone count.
      - alert: ChitchatCertificateExpires
        expr: |
          chitchat_certificate_expiry_timestamp_seconds - time() < 7 * 24 * 3600
          unless
          chitchat_certificate_expiry_timestamp_seconds - time()
            > (chitchat_certificate_expiry_timestamp_seconds - chitchat_certificate_start_timestamp_seconds) * 0.03
        labels:
          severity: critical
        annotations:
          summary: "The certificate of {{ $labels.node_id }} in cluster {{ $labels.cluster_id }} {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}"
          description: "Replace the certificate's files; the node reloads them automatically. After the certificate has expired, peers reject the node."

      # An issuer may publish the next list only when it is due, so allow an hour to distribute it.
      - alert: ChitchatRevocationListOutdated
        expr: time() - chitchat_crl_next_update_timestamp_seconds > 3600
        labels:
          severity: warning
        annotations:
          summary: "A revocation list of {{ $labels.node_id }} in cluster {{ $labels.cluster_id }} is overdue by {{ $value | humanizeDuration }}"
          description: "The list stays in use, but later revocations are missing. The node's log names its issuer. Check the jobs that publish and fetch it, or remove it if its CA is no longer trusted."

      # The side that rejects a certificate closes the connection, and the other side gets the reason.
      # If a node is not scraped, only its peers report the problem.
      - alert: ChitchatIdentityRejected
        expr: |
          sum by (cluster_id, node_id) (
            increase(chitchat_transport_reports_total{kind=~"identity_rejected|rejected_by_peer"}[15m])
          ) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node_id }} in cluster {{ $labels.cluster_id }} and a peer rejected each other's certificate"
          description: "The log of {{ $labels.node_id }} names the peer and the reason. If the peer belongs to the cluster, one of the two lacks a CA or has a bad certificate; if not, an outsider tries to connect."

      # Messages to dead peers and seeds are lost: a third of all, if one of three nodes is a dead seed.
      - alert: ChitchatSendsFail
        expr: |
          sum by (cluster_id, node_id) (rate(chitchat_send_errors_total[5m]))
            > 0.05 * sum by (cluster_id, node_id) (rate(chitchat_messages_total{direction="sent"}[5m]))
          or
          sum by (cluster_id, node_id) (rate(chitchat_messages_dropped_total{reason="send_failed"}[5m]))
            > 0.5 * sum by (cluster_id, node_id) (rate(chitchat_messages_total{direction="sent"}[5m]))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} messages per second of {{ $labels.node_id }} in cluster {{ $labels.cluster_id }} are not sent"
          description: "See chitchat_send_errors_total by reason: queue_full means that peers or the network are too slow, no_usable_address that this node reaches no address of its peers. Without send errors, the network of the node is down, or most of its peers and seeds are."
