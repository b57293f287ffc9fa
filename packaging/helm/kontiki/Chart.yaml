apiVersion: v2
name: kontiki
description: A durable, linearizable, sharded key/value database for Redis clients and gRPC
type: application
version: 0.2.0
appVersion: 0.2.0
# Node ids come from the label apps.kubernetes.io/pod-index.
kubeVersion: ">= 1.28.0-0"
