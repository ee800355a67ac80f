# Values have one copy, so only one node may be evicted at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: swimring
spec:
  maxUnavailable: 1
  # Without a majority no pod is ready, which would block every drain. An evicted pod keeps its values on its volume.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app: swimring }
