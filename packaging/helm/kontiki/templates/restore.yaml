{{- if and .Values.backup.enabled (or .Values.backup.restoreFrom (not .Values.backup.location)) -}}
{{- $name := include "kontiki.name" . -}}
{{- $args := list "restore" "--add-users" (ternary "/data/latest.backup" (quote .Values.backup.restoreFrom) (empty .Values.backup.restoreFrom)) -}}
# Never scheduled: a template for `kubectl create job restore --from cronjob/{{ $name }}-restore`.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-restore
spec:
  suspend: true
  schedule: "@yearly"
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          {{- include "kontiki.backupPod" (dict "root" . "container" "restore" "args" $args) | nindent 10 }}
{{- end }}
