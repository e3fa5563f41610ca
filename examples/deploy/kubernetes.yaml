# A cluster of three nodes, which find each other by the name of their service.
#   filch keygen | kubectl create secret generic filch --from-file=cluster.key=/dev/stdin
#   kubectl apply -f examples/deploy/kubernetes.yaml
#   kubectl exec filch-0 -- filch nodes
# More or fewer nodes: kubectl scale statefulset filch --replicas 5
apiVersion: v1
kind: ConfigMap
metadata:
  name: filch
  labels: { app: filch }
data:
  config.toml: |
    listen = ["/ip4/0.0.0.0/tcp/7000"]
    bootstrap = ["dns:filch:7000"]
    cluster_key = "/key/cluster.key"
    metrics = "0.0.0.0:7001"
    # How long running tasks may go on when a pod ends. Less than terminationGracePeriodSeconds.
    grace = "60s"
---
# No address of its own: its name has the addresses of all pods, also while they start.
apiVersion: v1
kind: Service
metadata:
  name: filch
  labels: { app: filch }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: filch }
  ports:
    - { name: nodes, port: 7000 }
    - { name: metrics, port: 7001 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: filch
  labels: { app: filch }
spec:
  serviceName: filch
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: filch }
  template:
    metadata:
      labels: { app: filch }
    spec:
      # SIGTERM drains the node: it takes no more work, lets tasks end for `grace`, and hands over the rest.
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      # Copies of a job should be on different machines.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: filch }
      containers:
        - name: filch
          image: registry.example.org/filch:latest # built from Containerfile
          args: ["up", "--config", "/etc/filch/config.toml"]
          ports:
            - { name: nodes, containerPort: 7000 }
            - { name: metrics, containerPort: 7001 }
          resources:
            # A node runs as many tasks at once as it may use processors.
            requests: { cpu: "2", memory: 2Gi }
            limits: { cpu: "2", memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          # Opening the store after a crash can take a while.
          startupProbe:
            httpGet: { path: /metrics, port: metrics }
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: { path: /metrics, port: metrics }
            periodSeconds: 30
            timeoutSeconds: 10
          readinessProbe:
            httpGet: { path: /metrics, port: metrics }
            timeoutSeconds: 5
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: key, mountPath: /key, readOnly: true }
            - { name: config, mountPath: /etc/filch, readOnly: true }
      volumes:
        - name: key
          secret: { secretName: filch, defaultMode: 0440 }
        - name: config
          configMap: { name: filch }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
---
# Drains of machines end one node at a time, so that jobs keep their copies.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: filch
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: filch }
