{{- $name := include "kontiki.name" . -}}
{{- $first := int (first .Values.recover.survivors) -}}
{{- $others := rest .Values.recover.survivors -}}
# Never scheduled: a template for the recovery from a lost quorum, while no node runs. It fails unless
# it reads the claim of every node that --lost does not name: see docs/operations/kubernetes.md.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-recover
spec:
  suspend: true
  schedule: "@yearly"
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          {{- include "kontiki.pod" . | nindent 10 }}
          containers:
            - name: recover
              image: {{ include "kontiki.image" . }}
              args: [recover, /data/node{{ range $others }}, /node-{{ int . }}/node{{ end }}, --in-place, --move-aside, "--lost={{ join "," .Values.recover.lost }}"]
              {{- with .Values.jobResources }}
              resources: {{ toJson . }}
              {{- end }}
              {{- include "kontiki.restricted" . | nindent 14 }}
              volumeMounts:
                - { name: data, mountPath: /data }
                {{- range $others }}
                - { name: node-{{ int . }}, mountPath: /node-{{ int . }} }
                {{- end }}
          volumes:
            - name: data
              persistentVolumeClaim: { claimName: data-{{ $name }}-{{ $first }} }
            {{- range $others }}
            - name: node-{{ int . }}
              persistentVolumeClaim: { claimName: data-{{ $name }}-{{ int . }} }
            {{- end }}
