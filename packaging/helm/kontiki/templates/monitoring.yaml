{{- if .Values.monitoring.enabled -}}
{{- $name := include "kontiki.name" . -}}
{{- $job := printf "%s/%s" .Release.Namespace $name -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  selector:
    matchLabels:
      {{- include "kontiki.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      {{- if .Values.tls.enabled }}
      scheme: https
      tlsConfig:
        ca: { secret: { name: {{ include "kontiki.nodeSecret" . }}, key: ca.crt } }
        serverName: {{ $name }}.{{ .Release.Namespace }}.svc
      {{- end }}
      {{- if or .Values.tls.enabled .Values.monitoring.credentialsSecret }}
      {{- $secret := required "with TLS, monitoring needs monitoring.credentialsSecret" .Values.monitoring.credentialsSecret }}
      basicAuth:
        username: { name: {{ quote $secret }}, key: username }
        password: { name: {{ quote $secret }}, key: password }
      {{- end }}
      relabelings:
        - { targetLabel: job, replacement: {{ quote $job }} }
        # A pod's address changes when it restarts.
        - { targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  {{- $rules := .Files.Get "alerts.yml" | replace `job="kontiki"` (printf `job="%s"` $job) }}
  {{- fromYaml $rules | toYaml | nindent 2 }}
{{- end }}
