# SPDX-License-Identifier: Apache-2.0
# Evictions must leave a majority of the voters running.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tallyfs
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: tallyfs
