# An autoscaled Deployment. Each pod has a new name and an empty disk, and nobody types a membership command.
# A pod's data is deleted with the pod. If the last seconds of writes matter, take statefulset.yaml: see docs/operations/kubernetes.md.
# Add @aws-sdk/client-s3 to your project, build its image with the Dockerfile, and push the image to your registry.
# Below, set `image` to that image, with a new tag for each release, and QUORATE_BACKUP_URL to your bucket. Then:
#   kubectl create secret generic web --from-literal=QUORATE_SECRET="$(openssl rand -hex 32)" \
#     --from-literal=AWS_ACCESS_KEY_ID=... --from-literal=AWS_SECRET_ACCESS_KEY=...
#   kubectl apply -f kubernetes.yaml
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
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: web }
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
      # Kubernetes ranks the pods once for each step. A larger step may empty one node, and leave two voters on another.
      policies:
        - { type: Pods, value: 1, periodSeconds: 15 }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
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
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: web }
          # Counts only the pods of one release. Otherwise most rollouts end with two voters on one node.
          matchLabelKeys: [pod-template-hash]
      # Spreads each release over the availability zones. Needs Kubernetes 1.31.
      # A second spread constraint would turn the first one off for nodes without a zone.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: { app: web }
                matchLabelKeys: [pod-template-hash]
            # Otherwise a node without a zone would attract the pods of those that have one.
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: web }
                matchLabelKeys: [pod-template-hash]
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
      volumes:
        - { name: data, emptyDir: {} }
