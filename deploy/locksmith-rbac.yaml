# What locksmithd needs for its settings "kubernetes": kubectl apply -f locksmith-rbac.yaml
# With kubeadm, this prints a kubeconfig of the user: kubeadm kubeconfig user --client-name locksmith
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: locksmith}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get, patch]}
  # delete is for the drain flag --disable-eviction.
  - {apiGroups: [""], resources: [pods], verbs: [get, list, delete]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  - {apiGroups: [apps], resources: [daemonsets], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: locksmith}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: locksmith}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: User, name: locksmith}
