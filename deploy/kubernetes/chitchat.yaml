# Three nodes over QUIC, secured by a shared secret. Create it first:
#   chitchat secret | kubectl create secret generic chitchat --from-file=secret=/dev/stdin
# For a certificate per pod, apply cert-manager.yaml instead.
apiVersion: v1
kind: Service
metadata:
  name: chitchat
  labels: { app: chitchat }
spec:
  # Publish the names of pods before they are ready, so that the first ones can find each other.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: chitchat }
  ports:
    - { name: gossip, port: 7280, protocol: UDP }
    - { name: admin, port: 7281, protocol: TCP }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: chitchat
spec:
  serviceName: chitchat
  replicas: 3
  # Start all pods at once.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: chitchat }
  template:
    metadata:
      labels: { app: chitchat }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7281"
    spec:
      terminationGracePeriodSeconds: 20
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: chitchat
          # docker build -f deploy/container/Containerfile -t chitchat:0.5.0 .
          image: chitchat:0.5.0
          imagePullPolicy: IfNotPresent
          args: [agent]
          env:
            - { name: CHITCHAT_CLUSTER, value: prod }
            - name: CHITCHAT_NODE
              valueFrom: { fieldRef: { apiVersion: v1, fieldPath: metadata.name } }
            # The pod's addresses of both families. Peers may see that of its machine instead.
            - name: CHITCHAT_ADVERTISE
              valueFrom: { fieldRef: { apiVersion: v1, fieldPath: status.podIPs } }
            - { name: CHITCHAT_SEEDS, value: "chitchat:7280" }
            # A new pod may get outdated addresses from DNS. A rollout must wait until it has found a
            # peer. For a single replica, set 1.
            - { name: CHITCHAT_READY_MIN_NODES, value: "2" }
            # A mounted file, unlike a variable, follows changes of the Secret.
            - { name: CHITCHAT_SECRET_FILE, value: /secret/secret }
            # IPv4 and IPv6, because the kubelet probes the pod's primary address.
            - { name: CHITCHAT_ADMIN_HTTP, value: "[::]:7281" }
            # The names of the Service and its pods.
            - { name: CHITCHAT_ADMIN_HTTP_HOSTS, value: "chitchat,*.chitchat,*.svc,*.svc.cluster.local" }
            # Keys that were set, and recent peers, outlive the pod.
            - { name: CHITCHAT_STATE_DIR, value: /var/lib/chitchat }
            # Each pod holds the state of all nodes. Keep replicas times this below half its memory limit.
            - { name: CHITCHAT_LIMITS_MAX_BYTES_PER_NODE, value: 32MiB }
          ports:
            - { name: gossip, containerPort: 7280, protocol: UDP }
            - { name: admin, containerPort: 7281, protocol: TCP }
          # Patient, because a restart does not help a node that is only busy.
          livenessProbe:
            httpGet: { path: /live, port: admin }
            timeoutSeconds: 5
            failureThreshold: 9
          readinessProbe:
            httpGet: { path: /ready, port: admin }
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 256Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: secret, mountPath: /secret, readOnly: true }
            - { name: run, mountPath: /run/chitchat }
            - { name: state, mountPath: /var/lib/chitchat }
      volumes:
        - name: run
          emptyDir: {}
        - name: secret
          # 288 is the mode 0440.
          secret: { secretName: chitchat, defaultMode: 288 }
  volumeClaimTemplates:
    - metadata: { name: state }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 1Gi }
