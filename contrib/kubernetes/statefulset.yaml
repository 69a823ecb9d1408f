# SPDX-License-Identifier: Apache-2.0
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tallyfs
spec:
  serviceName: tallyfs-peers
  # Further replicas join with the same arguments. After scaling down by one,
  # run `tally member remove` for the pod and delete its volumes.
  replicas: 3
  # No pod is ready without a majority, so they cannot start one after another.
  podManagementPolicy: Parallel
  # Lets a restarted node catch up before an update stops the next one.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: tallyfs
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tallyfs
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # The default would make every file group-writable at each start.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          # Preferred, so that a small test cluster works. Require it in production.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: tallyfs
      containers:
        - name: tallyd
          image: tallyfs
          args:
            - --name=$(POD_NAME)
            - --advertise=$(POD_NAME).tallyfs-peers:8082
            - --bootstrap-expect=3
            - --join=tallyfs-0.tallyfs-peers:8082,tallyfs-1.tallyfs-peers:8082,tallyfs-2.tallyfs-peers:8082
            - --secret-file=/etc/tally-secret/secret
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: TALLY_LOG_FORMAT, value: json}
            # The log is held in memory; see "Memory for writes" in LIMITS.md.
            - {name: TALLY_RAFT_PINNED_LOG_BYTES, value: 128M}
          ports:
            - {name: http, containerPort: 8080}
            - {name: peer, containerPort: 8082}
            - {name: metrics, containerPort: 9464}
          # Liveness does not depend on a quorum, which a restart cannot restore.
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # Serve until the pod has been removed from the service.
            preStop:
              exec:
                command: [sleep, "5"]
          resources:
            requests: {cpu: 250m, memory: 1Gi}
            # Includes the page cache of the store.
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/tally}
            - {name: backups, mountPath: /var/backups/tally}
            - {name: run, mountPath: /run/tally}
            - {name: secret, mountPath: /etc/tally-secret, readOnly: true}
      volumes:
        - name: run
          emptyDir: {}
        - name: secret
          secret:
            secretName: tallyfs
            defaultMode: 288 # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
    - metadata:
        name: backups
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 40Gi}
