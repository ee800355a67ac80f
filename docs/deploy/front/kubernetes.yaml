# Three pods, each with an instance of the application and a node. docs/front.md explains the order of stopping. Needs Kubernetes 1.30,
# and the secret swimring-token of docs/kubernetes.md. It takes the place of the files in ../kubernetes.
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
      # SWIMRING_LINGER, twice SWIMRING_DRAIN, time to hand over the values, and a margin. A pod ends as soon as it is done.
      terminationGracePeriodSeconds: 300
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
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
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: swimring }
      # The application is the native sidecar, not the node: Kubernetes stops sidecars last, after the node has drained them. It has
      # no startup probe, because the node would start only after that, and the application may need the node's Redis port.
      initContainers:
        - name: app
          restartPolicy: Always
          image: registry.example.com/app:1.0.0
          env:
            - { name: PORT, value: "3000" }
            - { name: NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
          # The node's /readyz does not count the application. This keeps a rollout from going on past a broken release. The probe
          # runs in the container because the application listens on 127.0.0.1.
          readinessProbe:
            exec:
              command: [node, -e, "fetch('http://127.0.0.1:3000/healthz').then((answer) => process.exit(answer.ok ? 0 : 1))"]
            periodSeconds: 5
            timeoutSeconds: 3
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
      containers:
        - name: swimring
          image: registry.example.com/swimring:0.1.7
          env:
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            # A file instead of a variable, so that the CA can be replaced without a restart.
            - { name: SWIMRING_TOKEN_FILE, value: /secrets/token }
            - { name: SWIMRING_STATE, value: /state }
            - { name: SWIMRING_LISTEN, value: "$(POD_IP):7946" }
            # The seeds and their number stay the same when you add pods.
            - { name: SWIMRING_SEED, value: "swimring-0.swimring:7946,swimring-1.swimring:7946,swimring-2.swimring:7946" }
            - { name: SWIMRING_EXPECT, value: "3" }
            # Keeps this cluster apart from one with the same token in another namespace, whose pods may get its addresses.
            - { name: SWIMRING_LABEL, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            # A node stops serving without a majority. docs/consistency.md has the costs, and says when to leave this out.
            - { name: SWIMRING_MAJORITY, value: "true" }
            - { name: SWIMRING_METRICS, value: "[::]:7948" }
            # For an application that keeps its sessions at redis://127.0.0.1:6379. It needs no SWIMRING_SESSION_COOKIE then.
            - { name: SWIMRING_REDIS, value: "127.0.0.1:6379" }
            - { name: SWIMRING_SESSION_COOKIE, value: sid }
            - { name: SWIMRING_APP, value: "127.0.0.1:3000" }
            - { name: SWIMRING_APP_HEALTH, value: /healthz }
            # The service maps port 80 to this one, so the node needs no privilege.
            - { name: SWIMRING_FRONT, value: "[::]:8000" }
            # As long as Kubernetes may still send new clients here.
            - { name: SWIMRING_LINGER, value: "10" }
            - { name: SWIMRING_DRAIN, value: "30" }
          ports:
            - { name: gossip, containerPort: 7946, protocol: UDP }
            - { name: calls, containerPort: 7947, protocol: UDP }
            - { name: front, containerPort: 8000 }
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
            requests: { cpu: 250m, memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: state, mountPath: /state }
            - { name: token, mountPath: /secrets, readOnly: true }
      volumes:
        # A node refuses a token that everybody may read, which is the default mode.
        - { name: token, secret: { secretName: swimring-token, defaultMode: 0440 } }
  # The state directory has the list of voters of the majority rule, which has to outlast the pod.
  volumeClaimTemplates:
    - metadata: { name: state }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 1Gi } }
---
# The names of the nodes. They must exist before the nodes are ready, so that the nodes find each other.
apiVersion: v1
kind: Service
metadata:
  name: swimring
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: swimring }
  ports:
    - { name: gossip, port: 7946, protocol: UDP }
    - { name: calls, port: 7947, protocol: UDP }
---
# For browsers: any node that is ready. It needs no session affinity.
apiVersion: v1
kind: Service
metadata:
  name: swimring-front
spec:
  type: LoadBalancer
  # Keeps the address of the client, for X-Forwarded-For.
  externalTrafficPolicy: Local
  selector: { app: swimring }
  ports:
    - { name: http, port: 80, targetPort: front }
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
