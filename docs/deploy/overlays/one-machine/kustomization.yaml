# Three small nodes on one machine, such as kind or minikube. A value and its copy then fail together.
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
            affinity: null
            containers:
              - name: swimring
                resources:
                  requests: { cpu: 100m, memory: 512Mi }
                  limits: { memory: 512Mi }
