# Rendered from packaging/helm/kontiki by `cargo xtask chart`.
# Never scheduled: a template for the recovery from a lost quorum, while no node runs. It fails unless
# it reads the claim of every node that --lost does not name: see docs/operations/kubernetes.md.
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
          # Otherwise the service `kontiki` would set variables that begin with KONTIKI_.
          enableServiceLinks: false
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            fsGroup: 65532
            # Otherwise every start would make the private data directory readable by the group.
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: recover
              image: kontiki:0.2.0
              args: [recover, /data/node, --in-place, --move-aside, "--lost="]
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              volumeMounts:
                - { name: data, mountPath: /data }
          volumes:
            - name: data
              persistentVolumeClaim: { claimName: data-kontiki-1 }
