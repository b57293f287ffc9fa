# Never scheduled: a template for the recovery from a lost quorum, while no node runs. It names the
# claim of node 1; docs/operations/kubernetes.md shows how to run it on that of the survivor.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: kontiki-recover
spec:
  suspend: true
  schedule: "@yearly"
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          enableServiceLinks: false
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: recover
              image: kontiki
              args: [recover, /data/node, --in-place]
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              volumeMounts:
                - { name: data, mountPath: /data }
          volumes:
            - name: data
              persistentVolumeClaim: { claimName: data-kontiki-1 }
