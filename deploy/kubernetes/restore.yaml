# The Job of restore.sh, which sets its image and its command. It restores a backup to a new volume of coordd-0.
# The other pods then join that one. If the members need tolerations or pull secrets, add them here too.
apiVersion: batch/v1
kind: Job
metadata:
  name: coordd-restore
  labels: {app.kubernetes.io/name: coordd}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {app.kubernetes.io/name: coordd, app.kubernetes.io/component: restore}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: restore
          image: coordd
          imagePullPolicy: IfNotPresent
          command: [coordctl, snapshot, restore, /backup/coordd]
          args:
            - --data-dir=/data
            - --name=coordd-0
            - --initial-advertise-peer-urls=https://coordd-0.coordd-members:2380
            - --initial-cluster-token=$(POD_UID) # keeps members of the old cluster out
          env:
            - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: backup, mountPath: /backup}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-coordd-0}}
        - {name: backup, persistentVolumeClaim: {claimName: backup-coordd-backup-0}}
