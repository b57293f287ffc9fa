# Rendered from packaging/helm/kontiki by `cargo xtask chart`.
# For clients: any ready node.
apiVersion: v1
kind: Service
metadata:
  name: kontiki
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: kontiki
    app.kubernetes.io/component: node
  ports:
    - { name: redis, port: 6379 }
    - { name: grpc, port: 7379 }
    - { name: http, port: 8379 }
---
# A stable name for each node. The nodes need these names before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: kontiki-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: kontiki
    app.kubernetes.io/component: node
  ports:
    - { name: grpc, port: 7379 }
