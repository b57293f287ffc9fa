# A daily backup, which replaces the previous one once it is complete. To keep several, or to keep
# them outside the cluster, name an object such as s3://BUCKET/$(JOB).backup instead of the file.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: kontiki-backup
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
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
            - name: backup
              image: kontiki
              args: [backup, --force, /data/latest.backup]
              env:
                - name: JOB
                  valueFrom: { fieldRef: { fieldPath: metadata.name } }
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
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: kontiki-backups
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: 40Gi } }
