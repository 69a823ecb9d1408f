# SPDX-License-Identifier: Apache-2.0
# The first node's volume, and a pod in which to restore a backup to it; see "In
# containers" in doc/RECOVERY.md. This is not part of the kustomization, so set
# the image here too. The claim must match the template in statefulset.yaml.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-tallyfs-0
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 20Gi}
---
apiVersion: v1
kind: Pod
metadata:
  name: tallyfs-restore
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: restore
      image: registry.example.org/tallyfs:latest
      command: [sleep, infinity]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/tally}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-tallyfs-0}
