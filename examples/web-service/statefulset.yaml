# An autoscaled StatefulSet. Each pod's data outlives the pod, and nobody types a membership command.
# docs/operations/kubernetes.md compares it with kubernetes.yaml, and says what to do if a node dies.
# Add @aws-sdk/client-s3 to your project, build its image with the Dockerfile, and push the image to your registry.
# Below, set `image` to that image, with a new tag for each release, and QUORATE_BACKUP_URL to your bucket. Then:
#   kubectl create secret generic web --from-literal=QUORATE_SECRET="$(openssl rand -hex 32)" \
#     --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
#   kubectl apply -f statefulset.yaml
# On GKE and AKS, the package and the credentials differ: see docs/guide/production.md#the-backup-target.
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  selector: { app: web }
  ports:
    - { name: http, port: 80, targetPort: http }
---
# For discovery. Replicas must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: web-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: web }
  ports:
    - { name: peer, port: 7401 }
---
# So that draining nodes never evicts all pods at once. Give no other pod these labels: with a Job's pod, it allows no eviction.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: web
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: web }
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: web
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: StatefulSet, name: web }
  # Three voters, so that the cluster survives a crash.
  minReplicas: 3
  maxReplicas: 12
  metrics:
    - type: Resource
      resource: { name: cpu, target: { type: Utilization, averageUtilization: 70 } }
  behavior:
    scaleDown:
      # Without a quorum, no pod is ready, so all look idle. By default, the autoscaler would remove voters five minutes into an outage.
      stabilizationWindowSeconds: 1800
      # After a rollout, the pods that go first may have all copies of the data. One at a time, they can hand it over.
      policies:
        - { type: Pods, value: 1, periodSeconds: 15 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: web
spec:
  serviceName: web-peers
  # No pod is ready without a quorum, so no pod may wait for another one.
  podManagementPolicy: Parallel
  # If old pods are killed without a handover, the cluster needs this time to swap each voter.
  minReadySeconds: 10
  selector:
    matchLabels: { app: web }
  template:
    metadata:
      labels: { app: web }
      # For a Prometheus that reads these annotations. The alerts need a job of their own: see deploy/prometheus/prometheus.yml.
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "8080" }
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        # Otherwise each mount opens the data's files to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          # Only a StatefulSet's pods have an index. So the pods of kubernetes.yaml do not count while you change over.
          labelSelector:
            matchLabels: { app: web }
            matchExpressions: [{ key: apps.kubernetes.io/pod-index, operator: Exists }]
      # web-0 to web-2 always run, and their volumes keep them where they first start. So they avoid each other's zone and node.
      # A second spread constraint would turn the first one off for nodes without a zone. Needs Kubernetes 1.28.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: { app: web }
                  matchExpressions: [{ key: apps.kubernetes.io/pod-index, operator: In, values: ["0", "1", "2"] }]
            - weight: 50
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: web }
                  matchExpressions: [{ key: apps.kubernetes.io/pod-index, operator: In, values: ["0", "1", "2"] }]
            # The other pods avoid those three too. Without this term, they would all crowd a fourth node.
            - weight: 50
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: web }
                  matchExpressions: [{ key: apps.kubernetes.io/pod-index, operator: Exists }]
      containers:
        - name: web
          image: web-service
          ports:
            - { name: http, containerPort: 8080 }
            - { name: peer, containerPort: 7401 }
          env:
            - { name: QUORATE_LISTEN_PEER_URLS, value: "ws://0.0.0.0:7401" }
            # For `kubectl exec POD -- npx quorate status`.
            - { name: QUORATE_LISTEN_CLIENT_URLS, value: "ws://127.0.0.1:7400" }
            - { name: QUORATE_DISCOVERY, value: "dns:web-peers" }
            - { name: QUORATE_BACKUP_URL, value: "s3://my-bucket/web" }
            - { name: QUORATE_DATA_DIR, value: /data/quorate }
            # The voters are spread over the nodes.
            - name: QUORATE_ZONE
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
          envFrom:
            - secretRef: { name: web }
          resources:
            requests: { cpu: 250m, memory: 512Mi }
            # The store's default quota follows this limit.
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          # A replica without a quorum is alive. Restarting it would not help.
          livenessProbe:
            httpGet: { path: /healthz, port: http }
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
          lifecycle:
            # Load balancers need a moment to stop sending requests.
            preStop:
              exec: { command: [sleep, "2"] }
          volumeMounts:
            - { name: data, mountPath: /data }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
