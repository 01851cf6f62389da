# The Job creates the Secrets coordd-server, coordd-peer and coordd-client, unless they exist. Pods wait for them.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: coordd-certificates
  labels: {app.kubernetes.io/name: coordd}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: coordd-certificates
  labels: {app.kubernetes.io/name: coordd}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [coordd-ca, coordd-server, coordd-client, coordd-peer-ca, coordd-peer]
    verbs: [get]
  - apiGroups: [""]
    resources: [secrets] # Kubernetes cannot limit this verb to names
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: coordd-certificates
  labels: {app.kubernetes.io/name: coordd}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: coordd-certificates}
subjects:
  - {kind: ServiceAccount, name: coordd-certificates}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: coordd-certificates
  labels: {app.kubernetes.io/name: coordd}
spec:
  ttlSecondsAfterFinished: 0 # a Job cannot be changed, so it would be in the way of the next image
  template:
    metadata:
      labels: {app.kubernetes.io/name: coordd, app.kubernetes.io/component: certificates}
    spec:
      serviceAccountName: coordd-certificates
      restartPolicy: OnFailure
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: certificates
          image: coordd
          imagePullPolicy: IfNotPresent
          command: [coordctl, tls-secrets, coordd]
          args:
            - --api-server=https://kubernetes.default.svc
            - --hosts=coordd,coordd.$(NAMESPACE),coordd.$(NAMESPACE).svc,coordd.$(NAMESPACE).svc.cluster.local
            - --hosts=*.coordd-members.$(NAMESPACE).svc,*.coordd-members.$(NAMESPACE).svc.cluster.local
            - --hosts=localhost,127.0.0.1 # for kubectl exec and kubectl port-forward
            - --peer-hosts=*.coordd-members
          env:
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
