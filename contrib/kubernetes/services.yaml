# SPDX-License-Identifier: Apache-2.0
# Gives each pod a stable name. Pods become ready only after they have found each
# other, so the names must resolve before that.
apiVersion: v1
kind: Service
metadata:
  name: tallyfs-peers
  labels:
    app.kubernetes.io/name: tallyfs # for a ServiceMonitor
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: tallyfs
  ports:
    - {name: peer, port: 8082, targetPort: peer}
    - {name: metrics, port: 9464, targetPort: metrics}
---
# Clients use http://tallyfs:8080, which reaches only ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: tallyfs
spec:
  selector:
    app.kubernetes.io/name: tallyfs
  ports:
    - {name: http, port: 8080, targetPort: http}
