# SPDX-License-Identifier: Apache-2.0
# Three TallyFS nodes. Set the image below, then run in this directory:
#
#   (umask 077 && openssl rand -base64 64 >secret)
#   kubectl apply -k .
#
# Retain the file "secret": later runs must apply the same one.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - services.yaml
  - statefulset.yaml
  - disruption-budget.yaml
images:
  - name: tallyfs
    newName: registry.example.org/tallyfs
    newTag: latest
secretGenerator:
  - name: tallyfs
    files: [secret]
    options:
      disableNameSuffixHash: true
