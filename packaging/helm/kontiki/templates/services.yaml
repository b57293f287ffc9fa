# For clients: any ready node.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "kontiki.name" . }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "kontiki.selector" . | nindent 4 }}
  ports:
    - { name: redis, port: 6379 }
    - { name: grpc, port: 7379 }
    - { name: http, port: 8379 }
---
# A stable name for each node. The nodes need these names before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "kontiki.name" . }}-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "kontiki.selector" . | nindent 4 }}
  ports:
    - { name: grpc, port: 7379 }
