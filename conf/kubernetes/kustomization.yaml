# Three Kvorum nodes. Name your image below, and see docs/operate/deployment.md.
#
#   printf %s "$(openssl rand -hex 24)" > conf/kubernetes/password
#   kubectl apply -k conf/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

images:
  - name: kvorum
    newName: kvorum
    newTag: 0.9.0

resources:
  - statefulset.yaml
  - services.yaml
  - disruption-budget.yaml

# The Secret is made from a file that you write, so that there is no default password.
secretGenerator:
  - name: kvorum
    files: [password]
    options:
      disableNameSuffixHash: true
