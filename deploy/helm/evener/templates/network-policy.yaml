{{- if (.Values.networkPolicy).enabled }}
# Egress stays open, for handlers, webhooks and traces.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
spec:
  podSelector: { matchLabels: { app: {{ .Release.Name }} } }
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 4750 }, { port: 4751 }]
      from:
        - podSelector: { matchLabels: { app: {{ .Release.Name }} } }
    - ports: [{ port: 4750 }]
      from:
        - podSelector: { matchLabels: { app: {{ .Release.Name }}-backup } }
        {{- range dig "clients" (list (dict "podSelector" dict)) .Values.networkPolicy }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
