# Rendered from packaging/helm/kontiki by `cargo xtask chart`.
# Never scheduled: a template for `kubectl create job restore --from cronjob/kontiki-restore`.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: kontiki-restore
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
            - name: restore
              image: kontiki:0.2.0
              args: [restore, "/data", "--to=latest"]
              env:
                - name: NAMESPACE
                  valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
                - { name: KONTIKI_ENDPOINT, value: "kontiki.$(NAMESPACE).svc:7379" }
                - { name: KONTIKI_TLS_DIR, value: /tls }
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              volumeMounts:
                - { name: backups, mountPath: /data }
                - { name: tls, mountPath: /tls, readOnly: true }
          volumes:
            - name: backups
              persistentVolumeClaim: { claimName: kontiki-backups }
            - name: tls
              secret: { secretName: kontiki-backup-tls, defaultMode: 288 } # 0440
