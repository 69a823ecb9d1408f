# SPDX-License-Identifier: Apache-2.0
# nginx with its configuration from the prefix web/nginx; see doc/FLEET.md. This
# example is not part of the kustomization, and needs Kubernetes 1.29 or later.
#
#   tally key create --role readonly --prefix web/nginx/ web >key
#   kubectl create secret generic web-tally-key --from-file=key
#
# The configuration must listen on port 8080, serve /ping, and have
# "pid /run/web/nginx.pid;".
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 3
  selector:
    matchLabels: {app.kubernetes.io/name: web}
  template:
    metadata:
      labels: {app.kubernetes.io/name: web}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # With the same user, this lets the mirror signal nginx.
      shareProcessNamespace: true
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
      initContainers:
        - name: mirror
          image: tallyfs
          # A sidecar. nginx starts once the startup probe finds the files.
          restartPolicy: Always
          startupProbe:
            exec: {command: [test, -e, /config/state/current/nginx.conf]}
            periodSeconds: 1
            failureThreshold: 600
          command:
            - tally
            - mirror
            - web/nginx
            - /config/live
            - --state-dir=/config/state
            - --rollout=1
            - --reload=kill -HUP "`cat /run/web/nginx.pid`"
            # The image has neither curl nor nginx. Add them to use --check,
            # which in a pod must test the copy in $TALLY_STAGED.
            - >-
              --health=bash -c 'exec 3<>/dev/tcp/127.0.0.1/8080 &&
              printf "GET /ping HTTP/1.0\r\n\r\n" >&3 && head -1 <&3 | grep -q " 200 "'
          env:
            - {name: TALLY_URL, value: "http://tallyfs:8080"}
            - {name: TALLY_KEY, value: /secret/key}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: run, mountPath: /run/web}
            - {name: key, mountPath: /secret, readOnly: true}
      containers:
        - name: nginx
          image: nginxinc/nginx-unprivileged
          command: [nginx, -c, /config/live/nginx.conf, -g, "daemon off;"]
          ports:
            - containerPort: 8080
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
            - {name: run, mountPath: /run/web}
      volumes:
        - {name: config, emptyDir: {}}
        - {name: run, emptyDir: {}}
        - name: key
          secret: {secretName: web-tally-key, defaultMode: 0440}
