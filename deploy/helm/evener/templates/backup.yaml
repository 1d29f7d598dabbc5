{{- if and (.Values.backup).claim (not (.Values.restore).claim) }}
{{- $secure := include "evener.secure" . }}
{{- $name := .Release.Name }}
{{- $servers := list }}
{{- range until (int .Values.replicas) }}
{{- $servers = append $servers (printf "%s://%s-%d.%s-peers:4750" (empty $secure | ternary "http" "https") $name . $name) }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
spec:
  schedule: {{ .Values.backup.schedule | default "0 * * * *" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          labels: { app: {{ $name }}-backup }
        spec:
          {{- include "evener.pod" . | nindent 10 }}
          restartPolicy: Never
          automountServiceAccountToken: false
          volumes:
            - { name: backups, persistentVolumeClaim: { claimName: {{ quote .Values.backup.claim }} } }
            {{- if $secure }}
            - name: credentials
              projected:
                defaultMode: 0440
                sources:
                  # Without the key of the CA.
                  - secret: { name: {{ include "evener.caSecret" . }}, items: [{ key: tls.crt, path: tls.crt }] }
                  - secret:
                      name: {{ required "set backup.tokenSecret to a secret whose token has the role backup" .Values.backup.tokenSecret | quote }}
            {{- end }}
          containers:
            - name: backup
              {{- include "evener.container" . | nindent 14 }}
              command: [/usr/local/bin/evener, backup, /backups/{{ $name }}, --keep, "{{ .Values.backup.keep | default 48 | int }}"]
              env:
                - { name: EVENER_SERVER, value: {{ join "," $servers | quote }} }
                {{- if $secure }}
                - { name: EVENER_CA, value: /credentials/tls.crt }
                - { name: EVENER_TOKEN_FILE, value: /credentials/token }
                {{- end }}
              resources: {{ .Values.backup.resources | default dict | toJson }}
              volumeMounts:
                - { name: backups, mountPath: /backups }
                {{- if $secure }}
                - { name: credentials, mountPath: /credentials, readOnly: true }
                {{- end }}
{{- end }}
