{{- $archive := include "kontiki.archive" . -}}
{{- $backup := .Values.backup -}}
{{- if or $archive $backup.enabled -}}
{{- $name := include "kontiki.name" . -}}
{{- $from := $backup.restoreFrom | default $archive | default $backup.location | default "/data" -}}
{{- $args := list "restore" (quote $from) -}}
{{- if or $backup.restoreTo (not $backup.restoreFrom) -}}
{{- $args = append $args (printf "--to=%s" ($backup.restoreTo | default "latest") | quote) -}}
{{- end -}}
{{- $replays := and $archive (hasPrefix (trimSuffix "/" $archive) $from) -}}
{{- $secret := $backup.credentialsSecret -}}
{{- if $replays }}{{ $secret = .Values.archive.credentialsSecret }}{{ end -}}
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
          {{- include "kontiki.backupPod" (dict "root" . "container" "restore" "args" $args "secret" $secret "replays" $replays) | nindent 10 }}
{{- end }}
