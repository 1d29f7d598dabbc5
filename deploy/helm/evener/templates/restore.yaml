{{- if include "evener.restoring" . }}
{{- $restore := .Values.restore }}
{{- $archive := (.Values.archive).url }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- if ($running.spec).replicas }}
{{- fail "this release has nodes: restore into a new release, or unset restore.claim and restore.url" }}
{{- end }}
# The volume of the first node, which the StatefulSet finds by its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ .Release.Name }}-0
  labels: { app: {{ quote .Release.Name }} }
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
    {{- if or .Values.podLabels .Values.podAnnotations $restore.podAnnotations }}
    metadata:
      {{- include "evener.podMetadata" (list . dict $restore.podAnnotations) | nindent 6 }}
    {{- end }}
    spec:
      {{- include "evener.pod" (list . "") | nindent 6 }}
      restartPolicy: Never
      automountServiceAccountToken: false
      volumes:
        {{- with $restore.claim }}
        - { name: source, persistentVolumeClaim: { claimName: {{ quote . }} } }
        {{- end }}
        - { name: data, persistentVolumeClaim: { claimName: data-{{ .Release.Name }}-0 } }
        - { name: tmp, emptyDir: {} }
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
          {{- $args := $restore.args | default list }}
          {{- /* The directory of a node lacks the chunks that it has archived. */}}
          {{- if and $archive (not (regexMatch `"--archive["=]` (toJson $args))) }}
          {{- $args = prepend $args (print "--archive=" $archive | replace "$" "$$") }}
          {{- end }}
          args: {{ toJson $args }}
          env:
            - { name: SOURCE, value: {{ include "evener.literal" ($restore.url | default (print "/source/" ($restore.path | default ""))) }} }
            {{- include "evener.s3.env" . | indent 12 }}
          {{- with (.Values.s3).credentialsSecret }}
          envFrom: [{ secretRef: { name: {{ quote . }} } }]
          {{- end }}
          resources: {{ include "evener.resources" . }}
          volumeMounts:
            {{- if $restore.claim }}
            - { name: source, mountPath: /source }
            {{- end }}
            - { name: data, mountPath: /var/lib/evener }
            - { name: tmp, mountPath: /tmp }
{{- end }}
