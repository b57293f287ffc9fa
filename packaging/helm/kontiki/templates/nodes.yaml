{{- $name := include "kontiki.name" . -}}
{{- $scheme := ternary "HTTPS" "HTTP" .Values.tls.enabled -}}
{{- /* Empty founders find a recovered node only if it is one of them. */ -}}
{{- $third := max 3 (int (first .Values.recover.survivors)) -}}
{{- if gt $third (int .Values.replicas) }}{{ fail "the first of recover.survivors exceeds replicas" }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  replicas: {{ .Values.replicas }}
  # A pod's ordinal is its node id, which is never zero.
  ordinals: { start: 1 }
  serviceName: {{ $name }}-nodes
  # No pod is ready without a majority, so they must not wait for each other.
  podManagementPolicy: Parallel
  # Time for a restarted node to catch up before the next one is replaced.
  minReadySeconds: 10
  selector:
    matchLabels: &labels
      {{- include "kontiki.selector" . | nindent 6 }}
  template:
    metadata:
      {{- with .Values.podLabels }}
      labels: {{ toJson (merge (include "kontiki.selector" $ | fromYaml) .) }}
      {{- else }}
      labels: *labels
      {{- end }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "kontiki.pod" . | nindent 6 }}
      # A rolling update deletes a pod even while another is down, so the node delays its own stop.
      terminationGracePeriodSeconds: {{ add 30 (int .Values.stopWaitSeconds) }}
      {{- if .Values.zones.spread }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          labelSelector: { matchLabels: *labels }
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: { matchLabels: *labels }
      {{- end }}
      containers:
        - name: kontiki
          image: {{ include "kontiki.image" . }}
          args: [serve]
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: KONTIKI_NODE_ID
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            - { name: DOMAIN, value: {{ $name }}-nodes.$(NAMESPACE).svc }
            - { name: KONTIKI_ADVERTISE, value: "$(POD).$(DOMAIN):7379" }
            # These three nodes bootstrap the cluster, and any further ones join it.
            - name: KONTIKI_PEERS
              value: 1={{ $name }}-1.$(DOMAIN):7379,2={{ $name }}-2.$(DOMAIN):7379,{{ $third }}={{ $name }}-{{ $third }}.$(DOMAIN):7379
            - name: KONTIKI_JOIN
              value: {{ $name }}-1.$(DOMAIN):7379,{{ $name }}-2.$(DOMAIN):7379,{{ $name }}-{{ $third }}.$(DOMAIN):7379
            # Two empty nodes must not found a cluster while the third, which may have data, is down.
            - { name: KONTIKI_CLUSTER_NAME, value: {{ if ne $name "kontiki" }}{{ $name }}.{{ end }}$(NAMESPACE) }
            - { name: KONTIKI_DATA_DIR, value: /data/node }
            - { name: KONTIKI_STOP_WAIT, value: {{ int .Values.stopWaitSeconds }}s }
            {{- if .Values.tls.enabled }}
            - { name: KONTIKI_TLS_DIR, value: /tls }
            {{- else }}
            - { name: KONTIKI_INSECURE_LISTEN, value: "true" }
            {{- end }}
            - { name: KONTIKI_RESP_LISTEN, value: "0.0.0.0:6379" }
            - { name: KONTIKI_GRPC_LISTEN, value: "0.0.0.0:7379" }
            - { name: KONTIKI_HTTP_LISTEN, value: "0.0.0.0:8379" }
            {{- if .Values.zones.assign }}
            - name: KONTIKI_ZONE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            {{- end }}
            {{- with include "kontiki.archive" . }}
            - { name: KONTIKI_ARCHIVE, value: {{ quote . }} }
            - { name: KONTIKI_ARCHIVE_RETENTION, value: {{ quote $.Values.archive.retention }} }
            - { name: KONTIKI_ARCHIVE_FULL_INTERVAL, value: {{ quote $.Values.archive.fullInterval }} }
            {{- end }}
            {{- if .Values.archive.credentialsSecret }}
            # Variables keep their first values, whereas the files of a mounted Secret are updated.
            - { name: OBJECT_STORE_ENV_DIR, value: /store }
            {{- end }}
            {{- range $key, $value := .Values.settings }}
            {{- if kindIs "slice" $value }}{{ $value = join "," $value }}{{ end }}
            {{- /* As JSON, a large number has no exponent. */}}
            {{- $text := ternary $value (toJson $value) (kindIs "string" $value) }}
            - { name: KONTIKI_{{ $key | upper | replace "-" "_" }}, value: {{ quote $text }} }
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          {{- with .Values.archive.credentialsSecret }}
          envFrom: [{ secretRef: { name: {{ quote . }} } }]
          {{- end }}
          ports:
            - { name: redis, containerPort: 6379 }
            - { name: grpc, containerPort: 7379 }
            - { name: http, containerPort: 8379 }
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          # Opening a large directory takes a while: up to half an hour is allowed.
          startupProbe:
            httpGet: &alive { path: /healthz, port: http, scheme: {{ $scheme }} }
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
            httpGet: { path: "/readyz?partly=1", port: http, scheme: {{ $scheme }} }
            periodSeconds: 5
            timeoutSeconds: 3
          {{- include "kontiki.restricted" . | nindent 10 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- if .Values.tls.enabled }}
            - { name: tls, mountPath: /tls, readOnly: true }
            {{- end }}
            {{- if .Values.archive.claimName }}
            - { name: archive, mountPath: /archive }
            {{- end }}
            {{- if .Values.archive.credentialsSecret }}
            - { name: store, mountPath: /store, readOnly: true }
            {{- end }}
      {{- if or .Values.tls.enabled .Values.archive.claimName .Values.archive.credentialsSecret }}
      volumes:
      {{- end }}
      {{- with .Values.archive.credentialsSecret }}
        - name: store
          secret: { secretName: {{ quote . }}, defaultMode: 288 } # 0440
      {{- end }}
      {{- with .Values.archive.claimName }}
        - name: archive
          persistentVolumeClaim: { claimName: {{ quote . }} }
      {{- end }}
      {{- if .Values.tls.enabled }}
        - name: tls
          secret: { secretName: {{ include "kontiki.nodeSecret" . }}, defaultMode: 288 } # 0440
      {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        {{- include "kontiki.claim" .Values.storage | nindent 8 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  # At any size, two nodes may hold the majority of a group.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "kontiki.selector" . | nindent 6 }}
