# A Kontiki cluster of three nodes. docs/operations/kubernetes.md says how to use it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: kontiki
resources: [nodes.yaml, services.yaml, backup.yaml, restore.yaml, recover.yaml]
# Scale here: `kubectl apply` would undo a `kubectl scale`. Remove a node from the cluster first.
replicas:
  - { name: kontiki, count: 3 }
images:
  # Set newName to the registry that you pushed the image to.
  - { name: kontiki, newName: kontiki, newTag: 0.2.0 }
