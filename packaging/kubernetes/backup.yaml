# Rendered from packaging/helm/kontiki by `cargo xtask chart`.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: kontiki-backups
  annotations: { helm.sh/resource-policy: keep }
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: 40Gi } }
---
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
            - name: backup
              image: kontiki:0.1.0
              args: [backup, /data, --keep=7]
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
