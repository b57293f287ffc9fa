# Rendered from packaging/helm/kontiki by `cargo xtask chart`.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kontiki
spec:
  # At any size, two nodes may hold the majority of a group.
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kontiki
      app.kubernetes.io/component: node
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kontiki
spec:
  replicas: 3
  # A pod's ordinal is its node id, which is never zero.
  ordinals: { start: 1 }
  serviceName: kontiki-nodes
  # No pod is ready without a majority, so they must not wait for each other.
  podManagementPolicy: Parallel
  # Time for a restarted node to catch up before the next one is replaced.
  minReadySeconds: 10
  selector:
    matchLabels: &labels
      app.kubernetes.io/name: kontiki
      app.kubernetes.io/component: node
  template:
    metadata:
      labels: *labels
    spec:
      # Otherwise the service `kontiki` would set variables that begin with KONTIKI_.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        # Otherwise every start would make the private data directory readable by the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # A rolling update deletes a pod even while another is down, so the node delays its own stop.
      terminationGracePeriodSeconds: 86430
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: { matchLabels: *labels }
      containers:
        - name: kontiki
          image: kontiki:0.2.0
          args: [serve]
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: KONTIKI_NODE_ID
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            - { name: DOMAIN, value: kontiki-nodes.$(NAMESPACE).svc }
            - { name: KONTIKI_ADVERTISE, value: "$(POD).$(DOMAIN):7379" }
            # These three nodes bootstrap the cluster, and any further ones join it.
            - name: KONTIKI_PEERS
              value: 1=kontiki-1.$(DOMAIN):7379,2=kontiki-2.$(DOMAIN):7379,3=kontiki-3.$(DOMAIN):7379
            - name: KONTIKI_JOIN
              value: kontiki-1.$(DOMAIN):7379,kontiki-2.$(DOMAIN):7379,kontiki-3.$(DOMAIN):7379
            # Two empty nodes must not found a cluster while the third, which may have data, is down.
            - { name: KONTIKI_CLUSTER_NAME, value: $(NAMESPACE) }
            - { name: KONTIKI_DATA_DIR, value: /data/node }
            - { name: KONTIKI_STOP_WAIT, value: 86400s }
            - { name: KONTIKI_TLS_DIR, value: /tls }
            - { name: KONTIKI_RESP_LISTEN, value: "0.0.0.0:6379" }
            - { name: KONTIKI_GRPC_LISTEN, value: "0.0.0.0:7379" }
            - { name: KONTIKI_HTTP_LISTEN, value: "0.0.0.0:8379" }
          ports:
            - { name: redis, containerPort: 6379 }
            - { name: grpc, containerPort: 7379 }
            - { name: http, containerPort: 8379 }
          resources:
            limits:
              memory: 4Gi
            requests:
              cpu: "1"
              memory: 4Gi
          # Opening a large directory takes a while: up to half an hour is allowed.
          startupProbe:
            httpGet: &alive { path: /healthz, port: http, scheme: HTTPS }
            periodSeconds: 2
            failureThreshold: 900
            terminationGracePeriodSeconds: 30
          # Restart only an unresponsive process: a restart cannot restore a lost quorum.
          livenessProbe:
            httpGet: *alive
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          # One unavailable group must not take every node out of the service.
          readinessProbe:
            httpGet: { path: "/readyz?partly=1", port: http, scheme: HTTPS }
            periodSeconds: 5
            timeoutSeconds: 3
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tls, mountPath: /tls, readOnly: true }
      volumes:
        - name: tls
          secret: { secretName: kontiki-tls, defaultMode: 288 } # 0440
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 20Gi } }
