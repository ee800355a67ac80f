# Tells each node its zone, so that a value and its copy are in different zones. Needs Kubernetes 1.35, which copies the zone of a
# machine to the labels of its pods.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../kubernetes
patches:
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: swimring
      spec:
        template:
          spec:
            containers:
              - name: swimring
                env:
                  - name: SWIMRING_ZONE
                    valueFrom:
                      fieldRef:
                        fieldPath: metadata.labels['topology.kubernetes.io/zone']
