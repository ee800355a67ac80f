# Three nodes, swimring-0 to swimring-2. All pods have the same token, so `kubectl scale` can add more.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: swimring
spec:
  serviceName: swimring
  replicas: 3
  # A node without a majority is not ready, so the nodes must start together.
  podManagementPolicy: Parallel
  # Stops a rollout whose pods fail soon after their start. Some versions of Kubernetes ignore this with `Parallel`.
  minReadySeconds: 10
  selector:
    matchLabels: { app: swimring }
  template:
    metadata:
      labels: { app: swimring }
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
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: swimring }
      # For a cluster with one machine, use ../overlays/one-machine.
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
            - { name: SWIMRING_STATE, value: /data/state }
            # Values survive a stop of all pods.
            - { name: SWIMRING_SAVE, value: /data/values }
            - { name: SWIMRING_LISTEN, value: "$(POD_IP):7946" }
            # The seeds and their number stay the same when you add pods.
            - { name: SWIMRING_SEED, value: "swimring-0.swimring:7946,swimring-1.swimring:7946,swimring-2.swimring:7946" }
            - { name: SWIMRING_EXPECT, value: "3" }
            # Keeps this cluster apart from one with the same token in another namespace, whose pods may get its addresses.
            - { name: SWIMRING_LABEL, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            # A node stops serving without a majority. docs/consistency.md has the costs, and says when to leave this out.
            - { name: SWIMRING_MAJORITY, value: "true" }
            # Replies wait for the disk, so that a power cut loses nothing. It needs the majority rule.
            - { name: SWIMRING_SAVE_SYNC, value: "true" }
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
          # A node reads its saved values before it answers.
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          resources:
            requests: { cpu: 250m, memory: 2Gi }
            # The node takes this as its memory budget. `swimring data` shows how much of it is used.
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: token, mountPath: /secrets, readOnly: true }
            - { name: redis, mountPath: /redis, readOnly: true }
      volumes:
        # A node refuses a token that everybody may read, which is the default mode.
        - { name: token, secret: { secretName: swimring-token, defaultMode: 0440 } }
        - { name: redis, secret: { secretName: swimring-redis, defaultMode: 0440 } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        # "Sizing" in docs/production.md says how much room the data files need.
        # 2.5 times the memory.
        resources: { requests: { storage: 5Gi } }
