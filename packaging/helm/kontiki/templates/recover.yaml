{{- $name := include "kontiki.name" . -}}
# Never scheduled: a template for the recovery from a lost quorum, while no node runs. It names the
# claim of node 1; docs/operations/kubernetes.md shows how to run it on that of the survivor.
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
              args: [recover, /data/node, --in-place]
              {{- include "kontiki.restricted" . | nindent 14 }}
              volumeMounts:
                - { name: data, mountPath: /data }
          volumes:
            - name: data
              persistentVolumeClaim: { claimName: data-{{ $name }}-1 }
