# An autoscaled Deployment. Each pod has a new name and an empty disk, and nobody types a membership command.
#   kubectl create secret generic web --from-literal=quorate-secret="$(openssl rand -hex 32)"
#   kubectl apply -f examples/web-service/kubernetes.yaml
# The data lives only in up to five of the pods. It is lost if they all go at once: never scale to zero, never use
# the strategy Recreate, and take backups. If that is not enough, use a StatefulSet with persistent volumes.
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
# For the bootstrap hook, which stores the cluster's id in a ConfigMap.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: web
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: web
rules:
  # Kubernetes cannot restrict "create" to a name.
  - { apiGroups: [""], resources: [configmaps], verbs: [create] }
  - { apiGroups: [""], resources: [configmaps], verbs: [get], resourceNames: [web-cluster] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: web
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: web }
subjects:
  - { kind: ServiceAccount, name: web }
---
# So that draining nodes never evicts all pods at once.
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
  # Three voters and a standby, so that a crash is repaired at once.
  minReplicas: 4
  maxReplicas: 12
  metrics:
    - type: Resource
      resource: { name: cpu, target: { type: Utilization, averageUtilization: 70 } }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  selector:
    matchLabels: { app: web }
  template:
    metadata:
      labels: { app: web }
    spec:
      serviceAccountName: web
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
      containers:
        - name: web
          image: web-service
          ports:
            - { name: http, containerPort: 8080 }
            - { name: peer, containerPort: 7401 }
          env:
            - { name: DISCOVERY, value: "dns:web-peers" }
            - { name: ID_CONFIGMAP, value: web-cluster }
            - { name: DATA_DIR, value: /data/quorate }
            # The voters are spread over the nodes.
            - name: ZONE
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
            - name: QUORATE_SECRET
              valueFrom:
                secretKeyRef: { name: web, key: quorate-secret }
          resources:
            requests: { cpu: 250m, memory: 256Mi }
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
