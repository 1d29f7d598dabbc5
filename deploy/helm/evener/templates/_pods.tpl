{{/* The fields that all pods have in common. */}}
{{- define "evener.pod" -}}
securityContext:
  runAsNonRoot: true
  runAsUser: 4750
  fsGroup: 4750
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The fields that all containers have in common. */}}
{{- define "evener.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: { drop: [ALL] }
{{- end -}}

{{/* The claim of a node's volume. */}}
{{- define "evener.claim" -}}
accessModes: [ReadWriteOnce]
storageClassName: {{ .Values.storageClass | toJson }}
resources: { requests: { storage: {{ .Values.storage }} } }
{{- end -}}

{{/* Every DNS name of the two services and of a pod, whose name Kubernetes puts in place of $(NAME). */}}
{{- define "evener.hosts" -}}
{{- $peers := print .Release.Name "-peers" -}}
{{- $domain := .Values.clusterDomain | default "cluster.local" -}}
{{- range list .Release.Name $peers (print "$(NAME)." $peers) -}}
  {{- $name := print . "." $.Release.Namespace -}}
  {{ . }},{{ $name }},{{ $name }}.svc,{{ $name }}.svc.{{ $domain }},
{{- end -}}
{{- .Values.allowedHosts -}}
{{- end -}}
