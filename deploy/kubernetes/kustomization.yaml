# Three members with TLS and backups: apply.sh installs and upgrades them. See docs/guides/kubernetes.md.
#
# The scripts use kubectl's current namespace. For another existing one, give them --namespace, or set the field namespace here.
#
# The volumes use the default StorageClass. Without one, apply.sh reports "pod has unbound immediate PersistentVolumeClaims".
# To use another class, set storageClassName in the volumeClaimTemplates of members.yaml and backup.yaml before you install.
#
# The pods run as user and group 65532, which OpenShift refuses with "unable to validate against any security context constraint".
# Grant the constraint nonroot-v2 to the service accounts default and coordd-certificates. No test runs on OpenShift.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - certificates.yaml
  - members.yaml
  - backup.yaml
images:
  - name: coordd
    newName: coordd # where the nodes get the image, such as registry.example.com/coordd
    newTag: latest
replicas:
  - name: coordd
    count: 3 # three pods vote, further ones serve reads
