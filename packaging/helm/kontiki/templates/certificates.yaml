{{- if and .Values.tls.enabled .Values.tls.issuerRef -}}
{{- $name := include "kontiki.name" . -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
spec:
  secretName: {{ include "kontiki.nodeSecret" . }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  commonName: {{ $name }}-node
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, encoding: PKCS8 }
  ipAddresses: [127.0.0.1]
  dnsNames:
    - localhost
    - {{ $name }}
    - {{ $name }}.{{ .Release.Namespace }}
    {{- range list "svc" (printf "svc.%s" .Values.tls.clusterDomain) }}
    - {{ $name }}.{{ $.Release.Namespace }}.{{ . }}
    - "*.{{ $name }}-nodes.{{ $.Release.Namespace }}.{{ . }}"
    {{- end }}
    {{- range .Values.tls.extraNames }}
    - {{ quote . }}
    {{- end }}
{{- if or .Values.backup.enabled (include "kontiki.archive" .) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-backup
spec:
  secretName: {{ include "kontiki.backupSecret" . }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  # The database user that the jobs run as.
  commonName: backup
  usages: [digital signature, client auth]
  privateKey: { algorithm: ECDSA, encoding: PKCS8 }
{{- end }}
{{- end }}
