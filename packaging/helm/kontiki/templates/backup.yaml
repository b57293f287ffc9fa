{{- if .Values.backup.enabled -}}
{{- $name := include "kontiki.name" . -}}
{{- $args := list "backup" "/data" (printf "--keep=%d" (int .Values.backup.keep)) -}}
{{- with .Values.backup.location }}
{{- $args = list "backup" (printf "%s/$(JOB).backup" (trimSuffix "/" .) | quote) -}}
{{- end -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        spec:
          {{- include "kontiki.backupPod" (dict "root" . "container" "backup" "args" $args "secret" .Values.backup.credentialsSecret) | nindent 10 }}
{{- if not .Values.backup.location }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  annotations: { helm.sh/resource-policy: keep }
spec:
  {{- include "kontiki.claim" .Values.backup.storage | nindent 2 }}
{{- end }}
{{- end }}
