{{- if (.Values.restore).claim }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- if ($running.spec).replicas }}
{{- fail "this release has nodes: restore into a new release, or unset restore.claim" }}
{{- end }}
# The volume of the first node, which the StatefulSet finds by its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ .Release.Name }}-0
  labels: { app: {{ .Release.Name }} }
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
spec:
  {{- include "evener.claim" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-restore
spec:
  backoffLimit: 0
  template:
    spec:
      {{- include "evener.pod" . | nindent 6 }}
      restartPolicy: Never
      automountServiceAccountToken: false
      volumes:
        - { name: source, persistentVolumeClaim: { claimName: {{ quote .Values.restore.claim }} } }
        - { name: data, persistentVolumeClaim: { claimName: data-{{ .Release.Name }}-0 } }
      containers:
        - name: restore
          {{- include "evener.container" . | nindent 10 }}
          # Scheduled backups are named after their time, so the last one is the newest.
          command:
            - /bin/sh
            - -ec
            - |
              for manifest in "$SOURCE"/*Z/backup.json; do
                [ ! -e "$manifest" ] || SOURCE=${manifest%/*}
              done
              echo "restoring $SOURCE"
              exec /usr/local/bin/evener restore "$SOURCE" --data /var/lib/evener "$@"
            - restore
          args: {{ .Values.restore.args | default list | toJson }}
          env:
            - { name: SOURCE, value: {{ print "/source/" (.Values.restore.path | default "") | quote }} }
          resources: {{ .Values.resources | toJson }}
          volumeMounts:
            - { name: source, mountPath: /source }
            - { name: data, mountPath: /var/lib/evener }
{{- end }}
