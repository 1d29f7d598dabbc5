{{- if and (or (.Values.backup).claim (.Values.backup).url) (not (include "evener.restoring" .)) }}
{{- $secure := include "evener.secure" . }}
{{- $name := .Release.Name }}
{{- $backup := .Values.backup }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
spec:
  schedule: {{ $backup.schedule | default "0 * * * *" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          {{- include "evener.podMetadata" (list . (dict "app" (print $name "-backup")) $backup.podAnnotations) | nindent 10 }}
        spec:
          {{- include "evener.pod" (list . "") | nindent 10 }}
          restartPolicy: Never
          automountServiceAccountToken: false
          volumes:
            {{- with $backup.claim }}
            - { name: backups, persistentVolumeClaim: { claimName: {{ quote . }} } }
            {{- end }}
            {{- if $secure }}
            {{- $token := required "set backup.tokenSecret to a secret whose token has the role backup" $backup.tokenSecret }}
            {{- include "evener.client.volume" (list . $token) | nindent 12 }}
            {{- end }}
          containers:
            - name: backup
              {{- include "evener.container" . | nindent 14 }}
              command:
                {{- include "evener.client.program" . | nindent 16 }}
                - backup
                - {{ include "evener.literal" ($backup.url | default (print "/backups/" $name)) }}
                - --keep
                - "{{ $backup.keep | default 48 | int }}"
                {{- if eq ($backup.movedTo | default "") .Release.Namespace }}
                - --moved
                {{- end }}
              env:
                {{- include "evener.client.env" . | nindent 16 }}
                {{- if $backup.url }}
                {{- include "evener.s3.env" . | indent 16 }}
                {{- end }}
              {{- if and $backup.url (.Values.s3).credentialsSecret }}
              envFrom: [{ secretRef: { name: {{ quote .Values.s3.credentialsSecret }} } }]
              {{- end }}
              resources: {{ $backup.resources | default dict | toJson }}
              volumeMounts:
                {{- if $backup.claim }}
                - { name: backups, mountPath: /backups }
                {{- end }}
                {{- if $secure }}
                - { name: credentials, mountPath: /credentials, readOnly: true }
                {{- end }}
{{- end }}
