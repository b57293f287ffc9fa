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
          enableServiceLinks: false
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            fsGroup: 65532
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: restore
              image: kontiki
              args: [restore, --add-users, /data/latest.backup]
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
