# Saves every change to a volume of its own. It is a StatefulSet so that kubectl delete keeps that volume.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordd-backup
  labels: {app.kubernetes.io/name: coordd}
spec:
  replicas: 1
  serviceName: coordd-backup # Kubernetes before 1.33 requires a name; nobody connects to this pod
  selector:
    matchLabels: {app.kubernetes.io/name: coordd, app.kubernetes.io/component: backup}
  template:
    metadata:
      labels: {app.kubernetes.io/name: coordd, app.kubernetes.io/component: backup}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: backup
          image: coordd
          imagePullPolicy: IfNotPresent
          command: [coordctl, backup, run, /backup/coordd, --keep=7d]
          env:
            - {name: COORDCTL_ENDPOINTS, value: "https://coordd:2379"}
            - {name: COORDCTL_CACERT, value: /tls/client/ca.crt}
            - {name: COORDCTL_CERT, value: /tls/client/tls.crt}
            - {name: COORDCTL_KEY, value: /tls/client/tls.key}
            - {name: TMPDIR, value: /backup} # for coordctl backup verify
          resources:
            requests: {cpu: 10m, memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: backup, mountPath: /backup}
            - {name: client, mountPath: /tls/client, readOnly: true}
      volumes:
        - {name: client, secret: {secretName: coordd-client}}
  volumeClaimTemplates:
    - metadata:
        name: backup
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi} # a copy of the store for each day, and all changes
