{{- if .Values.backup.enabled -}}
{{- $name := include "kontiki.name" . -}}
{{- $folder := .Values.backup.location | default "/data" -}}
{{- $args := list "backup" (quote $folder) (printf "--keep=%d" (int .Values.backup.keep)) -}}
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
{{- if .Release.IsInstall }}
---
# Most storage classes bind a claim only once a pod mounts it. Without this job, `helm --wait` would
# wait for the first backup.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-bind
spec:
  ttlSecondsAfterFinished: 600
  template:
    spec:
      {{- include "kontiki.backupPod" (dict "root" . "container" "bind" "args" (list "--version")) | nindent 6 }}
{{- end }}
{{- end }}
{{- end }}
