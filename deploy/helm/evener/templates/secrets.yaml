{{- if include "evener.secure" . }}
{{- if not (.Values.security).caSecret }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "evener.caSecret" . }}
  # The volumes outlast the release, and so must this.
  annotations: { helm.sh/resource-policy: keep }
{{- with lookup "v1" "Secret" .Release.Namespace (include "evener.caSecret" .) }}
data: {{ toJson .data }}
{{- else }}
{{- $ca := genCA (print .Release.Name " CA") 10950 }}
data: { tls.crt: {{ b64enc $ca.Cert }}, tls.key: {{ b64enc $ca.Key }} }
{{- end }}
{{- end }}
{{- if not (.Values.security).adminSecret }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "evener.adminSecret" . }}
  # The volumes outlast the release, and so must this.
  annotations: { helm.sh/resource-policy: keep }
{{- with lookup "v1" "Secret" .Release.Namespace (include "evener.adminSecret" .) }}
data: {{ toJson .data }}
{{- else }}
data: { token: {{ print "evener_" (randAlphaNum 48) | b64enc }} }
{{- end }}
{{- end }}
{{- end }}
