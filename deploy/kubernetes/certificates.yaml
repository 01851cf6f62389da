# Creates the Secrets coordd-server, coordd-peer and coordd-client, unless they exist, and checks them. Pods wait for them.
# coordd-client is the user root. Applications get Secrets of their own: see docs/guides/kubernetes.md.
#
# To use your own certificates, create those Secrets first, with the names in --hosts and --peer-hosts below. This Deployment's
# log says if they do not fit together. coordd-client needs the common name root before you enable user authentication, because
# kubectl exec and the backup use it. To issue credentials for applications with your own CA, store it as the Secret coordd-ca.
#
# It is no Job: the image of a Job cannot be changed, and kubectl delete fails for one that has removed itself.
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
apiVersion: apps/v1
kind: Deployment
metadata:
  name: coordd-certificates
  labels: {app.kubernetes.io/name: coordd}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: coordd, app.kubernetes.io/component: certificates}
  template:
    metadata:
      labels: {app.kubernetes.io/name: coordd, app.kubernetes.io/component: certificates}
    spec:
      serviceAccountName: coordd-certificates
      enableServiceLinks: false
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
            - --interval=5m
            - --api-server=https://$(KUBERNETES_SERVICE_HOST):$(KUBERNETES_SERVICE_PORT) # its certificate may lack other names
            - --hosts=coordd,coordd.$(NAMESPACE),coordd.$(NAMESPACE).svc,coordd.$(NAMESPACE).svc.cluster.local
            - --hosts=*.coordd-members.$(NAMESPACE).svc,*.coordd-members.$(NAMESPACE).svc.cluster.local
            - --hosts=localhost,127.0.0.1 # for kubectl exec and kubectl port-forward
            - --peer-hosts=*.coordd-members
          env:
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
