# promtool test rules deploy/prometheus/alerts_test.yml
# Rollouts, scaling and partitions with staggered scrapes are in tests/monitoring.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: one dead node is missing, and fires nothing else
    interval: 30s
    input_series:
      - { series: 'chitchat_gossip_rounds_total{cluster_id="c", node_id="a"}', values: "0+60x40" }
      - { series: 'chitchat_gossip_rounds_total{cluster_id="c", node_id="b"}', values: "0+60x40" }
      - { series: 'chitchat_nodes{cluster_id="c", node_id="b", status="dead"}', values: "1x40" }
      - { series: 'chitchat_nodes{cluster_id="c", node_id="a", status="alive"}', values: "2x40" }
      - { series: 'chitchat_nodes{cluster_id="c", node_id="b", status="alive"}', values: "2x40" }
      - { series: 'chitchat_nodes{cluster_id="c", node_id="a", status="dead"}', values: "1x40" }
      - { series: 'chitchat_nodes{cluster_id="other", node_id="a", status="alive"}', values: "1x40" }
      - { series: 'chitchat_certificate_expiry_timestamp_seconds{cluster_id="c", node_id="a"}', values: "700000x40" }
      - { series: 'chitchat_transport_reports_total{cluster_id="c", node_id="a", kind="identity_rejected"}', values: "3x40" }
      - { series: 'chitchat_transport_reports_total{cluster_id="c", node_id="a", kind="unreachable"}', values: "0+1x40" }
      - { series: 'chitchat_messages_total{cluster_id="c", node_id="a", direction="sent"}', values: "0+1000x40" }
      - { series: 'chitchat_messages_dropped_total{cluster_id="c", node_id="a", reason="send_failed"}', values: "0+80x40" }
      - { series: 'chitchat_send_errors_total{cluster_id="c", node_id="a", reason="queue_full"}', values: "0+1x40" }
    alert_rule_test:
      - { eval_time: 15m, alertname: ChitchatNodesDisagree }
      - { eval_time: 15m, alertname: ChitchatCertificateExpires }
      - { eval_time: 15m, alertname: ChitchatIdentityRejected }
      - { eval_time: 15m, alertname: ChitchatSendsFail }
      - eval_time: 15m
        alertname: ChitchatNodesMissing
        exp_alerts:
          - exp_labels: { severity: warning, cluster_id: c }
            exp_annotations:
              summary: "Cluster c has fewer than 3 live nodes"
              description: "`chitchat members` lists the nodes that are dead or have left. Start them, or check their network. If they are gone for good, use `chitchat forget`, or lower the expected size."

  - name: a node that nobody sees is a disagreement, after 150 s
    interval: 30s
    input_series:
      - { series: 'chitchat_gossip_rounds_total{cluster_id="c", node_id="a"}', values: "0+60x40" }
      - { series: 'chitchat_gossip_rounds_total{cluster_id="c", node_id="b"}', values: "0+60x40" }
      - { series: 'chitchat_gossip_rounds_total{cluster_id="c", node_id="c"}', values: "0+60x40" }
      - { series: 'chitchat_nodes{cluster_id="c", node_id="a", status="alive"}', values: "3x5 2x40" }
      - { series: 'chitchat_nodes{cluster_id="c", node_id="b", status="alive"}', values: "3x5 2x40" }
      - { series: 'chitchat_nodes{cluster_id="c", node_id="c", status="alive"}', values: "3x5 1x40" }
    alert_rule_test:
      - { eval_time: 4m, alertname: ChitchatNodesDisagree }
      - eval_time: 6m
        alertname: ChitchatNodesDisagree
        exp_alerts:
          - exp_labels: { severity: critical, cluster_id: c }
            exp_annotations: &disagree
              summary: "Nodes of cluster c disagree on which nodes are alive"
              description: "The network is partitioned, a node is cut off, or two processes run under one node id. Compare chitchat_nodes of the nodes."

  - name: two equal halves that do not see each other are a disagreement
    interval: 30s
    input_series:
      - { series: 'chitchat_gossip_rounds_total{cluster_id="c", node_id="a"}', values: "0+60x40" }
      - { series: 'chitchat_gossip_rounds_total{cluster_id="c", node_id="b"}', values: "0+60x40" }
      - { series: 'chitchat_nodes{cluster_id="c", node_id="a", status="alive"}', values: "1x40" }
      - { series: 'chitchat_nodes{cluster_id="c", node_id="b", status="alive"}', values: "1x40" }
    alert_rule_test:
      - eval_time: 5m
        alertname: ChitchatNodesDisagree
        exp_alerts:
          - exp_labels: { severity: critical, cluster_id: c }
            exp_annotations: *disagree

  - name: a certificate that expires in two days
    interval: 30s
    input_series:
      - { series: 'chitchat_certificate_expiry_timestamp_seconds{cluster_id="c", node_id="a"}', values: "172860x4" }
    alert_rule_test:
      - eval_time: 1m
        alertname: ChitchatCertificateExpires
        exp_alerts:
          - exp_labels: { severity: critical, cluster_id: c, node_id: a }
            exp_annotations:
              summary: "The certificate of a in cluster c expires in 2d 0h 0m 0s"
              description: &replace "Replace the certificate's files; the node reloads them automatically. After the certificate has expired, peers reject the node."

  - name: a certificate of one hour causes a warning in its last quarter, and is critical in its last 3 %
    interval: 30s
    input_series:
      - { series: 'chitchat_certificate_start_timestamp_seconds{cluster_id="c", node_id="a"}', values: "0x120" }
      - { series: 'chitchat_certificate_expiry_timestamp_seconds{cluster_id="c", node_id="a"}', values: "3600x120" }
    alert_rule_test:
      - { eval_time: 44m, alertname: ChitchatCertificateNotRenewed }
      - eval_time: 46m
        alertname: ChitchatCertificateNotRenewed
        exp_alerts: &not_renewed
          - exp_labels: { severity: warning, cluster_id: c, node_id: a }
            exp_annotations:
              summary: "The certificate of a in cluster c has not been renewed"
              description: "At least three quarters of its lifetime have passed. Renew it, or check that its issuer will."
      # A renewal at 95 % has a minute to be scraped.
      - { eval_time: 58m, alertname: ChitchatCertificateExpires }
      - eval_time: 59m
        alertname: ChitchatCertificateExpires
        exp_alerts:
          - exp_labels: { severity: critical, cluster_id: c, node_id: a }
            exp_annotations:
              summary: "The certificate of a in cluster c expires in 1m 0s"
              description: *replace
      - eval_time: 62m
        alertname: ChitchatCertificateExpires
        exp_alerts:
          - exp_labels: { severity: critical, cluster_id: c, node_id: a }
            exp_annotations:
              summary: "The certificate of a in cluster c has expired"
              description: *replace

  - name: a certificate of one year causes a warning with 27 days left, but not with 29
    input_series:
      - { series: 'chitchat_certificate_start_timestamp_seconds{cluster_id="c", node_id="a"}', values: "-29203200" }
      - { series: 'chitchat_certificate_expiry_timestamp_seconds{cluster_id="c", node_id="a"}', values: "2332800" }
      - { series: 'chitchat_certificate_start_timestamp_seconds{cluster_id="c", node_id="b"}', values: "-29030400" }
      - { series: 'chitchat_certificate_expiry_timestamp_seconds{cluster_id="c", node_id="b"}', values: "2505600" }
    alert_rule_test:
      - { eval_time: 1m, alertname: ChitchatCertificateNotRenewed, exp_alerts: *not_renewed }
      - { eval_time: 1m, alertname: ChitchatCertificateExpires }

  - name: a certificate of 234 days causes a warning with 18 days left, but not with 20
    input_series:
      - { series: 'chitchat_certificate_start_timestamp_seconds{cluster_id="c", node_id="a"}', values: "-18662400" }
      - { series: 'chitchat_certificate_expiry_timestamp_seconds{cluster_id="c", node_id="a"}', values: "1555200" }
      - { series: 'chitchat_certificate_start_timestamp_seconds{cluster_id="c", node_id="b"}', values: "-18489600" }
      - { series: 'chitchat_certificate_expiry_timestamp_seconds{cluster_id="c", node_id="b"}', values: "1728000" }
    alert_rule_test:
      - { eval_time: 1m, alertname: ChitchatCertificateNotRenewed, exp_alerts: *not_renewed }
      - { eval_time: 1m, alertname: ChitchatCertificateExpires }

  - name: a certificate of 90 days causes a warning with 7 days left, but not with 8
    input_series:
      - { series: 'chitchat_certificate_start_timestamp_seconds{cluster_id="c", node_id="a"}', values: "-7171200" }
      - { series: 'chitchat_certificate_expiry_timestamp_seconds{cluster_id="c", node_id="a"}', values: "604800" }
      - { series: 'chitchat_certificate_start_timestamp_seconds{cluster_id="c", node_id="b"}', values: "-7084800" }
      - { series: 'chitchat_certificate_expiry_timestamp_seconds{cluster_id="c", node_id="b"}', values: "691200" }
    alert_rule_test:
      - { eval_time: 1m, alertname: ChitchatCertificateNotRenewed, exp_alerts: *not_renewed }
      - { eval_time: 1m, alertname: ChitchatCertificateExpires }

  - name: a certificate of 30 days causes a warning with 6 days left, but not with 8
    input_series:
      - { series: 'chitchat_certificate_start_timestamp_seconds{cluster_id="c", node_id="a"}', values: "-2073600" }
      - { series: 'chitchat_certificate_expiry_timestamp_seconds{cluster_id="c", node_id="a"}', values: "518400" }
      - { series: 'chitchat_certificate_start_timestamp_seconds{cluster_id="c", node_id="b"}', values: "-1900800" }
      - { series: 'chitchat_certificate_expiry_timestamp_seconds{cluster_id="c", node_id="b"}', values: "691200" }
    alert_rule_test:
      - { eval_time: 1m, alertname: ChitchatCertificateNotRenewed, exp_alerts: *not_renewed }
      - { eval_time: 1m, alertname: ChitchatCertificateExpires }

  - name: a revocation list is outdated an hour after it was due, until it is replaced
    interval: 1m
    input_series:
      - { series: 'chitchat_crl_next_update_timestamp_seconds{cluster_id="c", node_id="a"}', values: "600x80 90000x10" }
      - { series: 'chitchat_crl_next_update_timestamp_seconds{cluster_id="c", node_id="no-lists"}', values: "253402300799x90" }
    alert_rule_test:
      - { eval_time: 69m, alertname: ChitchatRevocationListOutdated }
      - eval_time: 71m
        alertname: ChitchatRevocationListOutdated
        exp_alerts:
          - exp_labels: { severity: warning, cluster_id: c, node_id: a }
            exp_annotations:
              summary: "A revocation list of a in cluster c is overdue by 1h 1m 0s"
              description: "The list stays in use, but later revocations are missing. The node's log names its issuer. Check the jobs that publish and fetch it, or remove it if its CA is no longer trusted."
      - { eval_time: 82m, alertname: ChitchatRevocationListOutdated }

  - name: the dashboard's query shows the first rejection, whose series starts at 1
    interval: 30s
    input_series:
      - { series: 'chitchat_identities_rejected_total{cluster_id="c", node_id="a", reason="expired"}', values: "_x10 1x20" }
    promql_expr_test:
      - expr: &rejections 'sum by (node_id, reason) ((chitchat_identities_rejected_total{cluster_id="c"} unless chitchat_identities_rejected_total{cluster_id="c"} offset 2m) or increase(chitchat_identities_rejected_total{cluster_id="c"}[2m])) > 0'
        eval_time: 6m
        exp_samples: [{ labels: '{node_id="a", reason="expired"}', value: 1 }]
      - { expr: *rejections, eval_time: 10m }

  - name: a rejection on either side fires for a quarter of an hour
    interval: 30s
    input_series:
      - { series: 'chitchat_transport_reports_total{cluster_id="c", node_id="a", kind="rejected_by_peer"}', values: "0x10 1x60" }
      - { series: 'chitchat_transport_reports_total{cluster_id="c", node_id="b", kind="identity_rejected"}', values: "0x10 1x60" }
    alert_rule_test:
      - eval_time: 10m
        alertname: ChitchatIdentityRejected
        exp_alerts:
          - exp_labels: { severity: warning, cluster_id: c, node_id: a }
            exp_annotations:
              summary: "a in cluster c and a peer rejected each other's certificate"
              description: "The log of a names the peer and the reason. If the peer belongs to the cluster, one of the two lacks a CA or has a bad certificate; if not, an outsider tries to connect."
          - exp_labels: { severity: warning, cluster_id: c, node_id: b }
            exp_annotations:
              summary: "b in cluster c and a peer rejected each other's certificate"
              description: "The log of b names the peer and the reason. If the peer belongs to the cluster, one of the two lacks a CA or has a bad certificate; if not, an outsider tries to connect."
      - { eval_time: 25m, alertname: ChitchatIdentityRejected }

  - name: a queue that is full, and a network that is down
    interval: 30s
    input_series:
      - { series: 'chitchat_messages_total{cluster_id="c", node_id="a", direction="sent"}', values: "0+300x40" }
      - { series: 'chitchat_messages_total{cluster_id="c", node_id="b", direction="sent"}', values: "0+300x40" }
      - { series: 'chitchat_send_errors_total{cluster_id="c", node_id="a", reason="queue_full"}', values: "0+30x40" }
      - { series: 'chitchat_messages_dropped_total{cluster_id="c", node_id="b", reason="send_failed"}', values: "0+300x40" }
    alert_rule_test:
      - eval_time: 10m
        alertname: ChitchatSendsFail
        exp_alerts:
          - exp_labels: { severity: warning, cluster_id: c, node_id: a }
            exp_annotations:
              summary: "1 messages per second of a in cluster c are not sent"
              description: &sends "See chitchat_send_errors_total by reason: queue_full means that peers or the network are too slow, no_usable_address that this node reaches no address of its peers. Without send errors, the network of the node is down, or most of its peers and seeds are."
          - exp_labels: { severity: warning, cluster_id: c, node_id: b }
            exp_annotations:
              summary: "10 messages per second of b in cluster c are not sent"
              description: *sends

  - name: a lag that is mostly high fires, and an occasional one does not
    interval: 1m
    input_series:
      - { series: 'chitchat_replica_lag_seconds{cluster_id="c", node_id="a"}', values: "4 4 0 4 4 4 0 4 4 4 0 4" }
      - { series: 'chitchat_replica_lag_seconds{cluster_id="c", node_id="b"}', values: "0 0 0 9 0 0 0 0 0 9 0 0" }
    alert_rule_test:
      - eval_time: 10m
        alertname: ChitchatReplicaLags
        exp_alerts:
          - exp_labels: { severity: warning, cluster_id: c, node_id: a }
            exp_annotations:
              summary: "Writes reach a in cluster c 4s late"
              description: "`chitchat doctor` on that node names the member and its largest changing key. Write that key less often, split it into smaller keys, or add bandwidth."
