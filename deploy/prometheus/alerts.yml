# Alert rules for Prometheus on the metrics of chitchat; docs/prometheus.md explains them.
groups:
  - name: chitchat
    rules:
      # Each node counts the live nodes that it sees, including itself. All counts should be equal, and
      # not smaller than the number of nodes that Prometheus scrapes.
      - alert: ChitchatNodesDisagree
        expr: |
          max by (cluster_id) (chitchat_nodes{status="alive"})
            != min by (cluster_id) (chitchat_nodes{status="alive"})
          or
          min by (cluster_id) (chitchat_nodes{status="alive"})
            < count by (cluster_id) (chitchat_nodes{status="alive"})
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Nodes of cluster {{ $labels.cluster_id }} disagree on which nodes are alive"
          description: "The network is partitioned, a node is cut off, or two processes run under one node id. Compare chitchat_nodes of the nodes."

      # Issuers renew when a third of the lifetime is left. For nodes that do not report the start of
      # their certificate, the seven days alone count.
      - alert: ChitchatCertificateExpires
        expr: |
          chitchat_certificate_expiry_timestamp_seconds - time() < 7 * 24 * 3600
          unless
          chitchat_certificate_expiry_timestamp_seconds - time()
            > (chitchat_certificate_expiry_timestamp_seconds - chitchat_certificate_start_timestamp_seconds) / 4
        labels:
          severity: critical
        annotations:
          summary: "The certificate of {{ $labels.node_id }} in cluster {{ $labels.cluster_id }} expires in {{ $value | humanizeDuration }}"
          description: "Replace the certificate's files; the node reloads them automatically. After the certificate has expired, peers reject the node."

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

      # A few percent are normal while nodes try to reach a dead peer.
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
          description: "See chitchat_send_errors_total by reason: queue_full means that peers or the network are too slow, no_usable_address that this node reaches no address of its peers. Without send errors, the network of the node is down, or most of its peers are."
