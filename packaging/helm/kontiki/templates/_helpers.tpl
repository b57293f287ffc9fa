{{/* The prefix of every object's name. A CronJob's name has at most 52 characters. */}}
{{- define "kontiki.name" -}}
{{- $name := ternary .Release.Name (printf "%s-kontiki" .Release.Name) (contains "kontiki" .Release.Name) -}}
{{- if gt (len $name) 44 }}{{ fail "the release name is too long: use at most 36 characters" }}{{ end -}}
{{- $name -}}
{{- end }}

{{- define "kontiki.selector" -}}
app.kubernetes.io/name: {{ include "kontiki.name" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "kontiki.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "kontiki.nodeSecret" -}}
{{ .Values.tls.nodeSecret | default (printf "%s-tls" (include "kontiki.name" .)) }}
{{- end }}

{{- define "kontiki.backupSecret" -}}
{{ .Values.tls.backupSecret | default (printf "%s-backup-tls" (include "kontiki.name" .)) }}
{{- end }}

{{/* The archive's location in a pod; empty without one. */}}
{{- define "kontiki.archive" -}}
{{- with .Values.archive -}}
{{- if and .location .claimName }}{{ fail "set only one of archive.location and archive.claimName" }}{{ end -}}
{{- if .claimName }}/archive{{ else }}{{ .location }}{{ end -}}
{{- end -}}
{{- end }}

{{/* The fields that every pod has. */}}
{{- define "kontiki.pod" -}}
# Otherwise the service `kontiki` would set variables that begin with KONTIKI_.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  fsGroup: 65532
  # Otherwise every start would make the private data directory readable by the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "kontiki.restricted" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* The pod of the backup or restore job. Takes the root context, the container's name, its arguments, the
store's Secret, and whether it replays the archive. */}}
{{- define "kontiki.backupPod" -}}
{{- $name := include "kontiki.name" .root -}}
{{- $values := .root.Values -}}
restartPolicy: Never
{{ include "kontiki.pod" .root }}
containers:
  - name: {{ .container }}
    image: {{ include "kontiki.image" .root }}
    args: [{{ join ", " .args }}]
    env:
      - name: NAMESPACE
        valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
      - { name: KONTIKI_ENDPOINT, value: "{{ $name }}.$(NAMESPACE).svc:7379" }
      {{- if .replays }}
      - { name: TMPDIR, value: /data }
      {{- end }}
      {{- if $values.tls.enabled }}
      - { name: KONTIKI_TLS_DIR, value: /tls }
      {{- end }}
    {{- with .secret }}
    envFrom: [{ secretRef: { name: {{ quote . }} } }]
    {{- end }}
    {{- with $values.jobResources }}
    resources: {{ toJson . }}
    {{- end }}
    {{- include "kontiki.restricted" . | nindent 4 }}
    volumeMounts:
      - { name: backups, mountPath: /data }
      {{- if and .replays $values.archive.claimName }}
      - { name: archive, mountPath: /archive, readOnly: true }
      {{- end }}
      {{- if $values.tls.enabled }}
      - { name: tls, mountPath: /tls, readOnly: true }
      {{- end }}
volumes:
  {{- if and .replays $values.archive.claimName }}
  - name: archive
    persistentVolumeClaim: { claimName: {{ quote $values.archive.claimName }} }
  {{- end }}
  - name: backups
    {{- if or .replays $values.backup.location (not $values.backup.enabled) }}
    emptyDir: {}
    {{- else }}
    persistentVolumeClaim: { claimName: {{ $name }}-backups }
    {{- end }}
  {{- if $values.tls.enabled }}
  - name: tls
    secret: { secretName: {{ include "kontiki.backupSecret" .root }}, defaultMode: 288 } # 0440
  {{- end }}
{{- end }}

{{- define "kontiki.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources: { requests: { storage: {{ .size }} } }
{{- end }}
