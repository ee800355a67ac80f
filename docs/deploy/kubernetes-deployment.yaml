# Nodes that come and go, for Redis clients. All pods have the same token, and each is named after itself. Values are in memory only.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: swimring
spec:
  # No `replicas`: the autoscaler below sets them.
  # Stops a rollout whose pods fail soon after their start.
  minReadySeconds: 10
  strategy:
    # Each pod needs a machine of its own, so an old pod makes room for the new one. With a spare machine, swap the two numbers.
    rollingUpdate: { maxSurge: 0, maxUnavailable: 1 }
  selector:
    matchLabels: { app: swimring }
  template:
    metadata:
      labels: { app: swimring }
      annotations:
        # Without this, the cluster autoscaler never removes the machine of a pod with an emptyDir.
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: state
    spec:
      # SWIMRING_LINGER, time to hand over the values at a planning rate of 20 MiB per second, and a margin. A node
      # ends as soon as it is done.
      terminationGracePeriodSeconds: 300
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        # The group that may read the secrets.
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: swimring }
      # To try this on a cluster with one machine, delete `affinity`.
      affinity:
        podAntiAffinity:
          # The copies of a value only help if they are on different machines.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: swimring }
      containers:
        - name: swimring
          image: registry.example.com/swimring:0.1.7
          env:
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            # A file instead of a variable, so that the CA can be replaced without a restart.
            - { name: SWIMRING_TOKEN_FILE, value: /secrets/token }
            - { name: SWIMRING_LISTEN, value: "$(POD_IP):7946" }
            # The headless service has the addresses of all pods.
            - { name: SWIMRING_SEED, value: "swimring:7946" }
            # The same as minReplicas.
            - { name: SWIMRING_EXPECT, value: "3" }
            # Keeps this cluster apart from one with the same token in another namespace, whose pods may get its addresses.
            - { name: SWIMRING_LABEL, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            # All addresses, of IPv4 and IPv6.
            - { name: SWIMRING_REDIS, value: "[::]:6379" }
            - { name: SWIMRING_REDIS_PASSWORD_FILE, value: /redis/password }
            - { name: SWIMRING_METRICS, value: "[::]:7948" }
            # As long as Kubernetes may still send new clients here.
            - { name: SWIMRING_LINGER, value: "10" }
          ports:
            - { name: gossip, containerPort: 7946, protocol: UDP }
            - { name: calls, containerPort: 7947, protocol: UDP }
            - { name: redis, containerPort: 6379 }
            - { name: metrics, containerPort: 7948 }
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          resources:
            requests: { cpu: 500m, memory: 2Gi }
            # The node takes this as its memory budget. All values must fit into one pod less than minReplicas.
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: state, mountPath: /state }
            - { name: token, mountPath: /secrets, readOnly: true }
            - { name: redis, mountPath: /redis, readOnly: true }
      volumes:
        - { name: state, emptyDir: {} }
        # A node refuses a token that everybody may read, which is the default mode.
        - { name: token, secret: { secretName: swimring-token, defaultMode: 0440 } }
        - { name: redis, secret: { secretName: swimring-redis, defaultMode: 0440 } }
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: swimring
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: swimring }
  minReplicas: 3
  maxReplicas: 12
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: { type: Utilization, averageUtilization: 70 }
  behavior:
    scaleDown:
      # Each pod that leaves moves values, which takes CPU time at the others.
      policies: [{ type: Pods, value: 1, periodSeconds: 60 }]
---
# One eviction at a time. This also protects pods that are not ready, because their memory may have the only copy of a value.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: swimring
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: swimring }
