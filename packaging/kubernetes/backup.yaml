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
# Most storage classes bind a claim only once a pod mounts it. Without this job, `helm --wait` would
# wait for the first backup.
apiVersion: batch/v1
kind: Job
metadata:
  name: kontiki-bind
spec:
  ttlSecondsAfterFinished: 600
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
        - name: bind
          image: kontiki:0.2.0
          args: [--version]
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
              image: kontiki:0.2.0
              args: [backup, "/data", --keep=7]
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
