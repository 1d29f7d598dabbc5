{{/* "true" if the nodes are secure, else empty. Values reused from an older release have no `security`. */}}
{{- define "evener.secure" -}}
{{- $name := .Release.Name -}}
{{- $namespace := .Release.Namespace -}}
{{- $running := lookup "apps/v1" "StatefulSet" $namespace $name -}}
{{- if kindIs "bool" (.Values.security).enabled -}}
  {{- ternary "true" "" .Values.security.enabled -}}
{{- else if or (.Values.security).caSecret (lookup "v1" "Secret" $namespace (print $name "-ca")) -}}
  true
{{- else if contains "EVENER_SECURITY__TLS_CA" (toJson $running) -}}
  {{- fail "this release is secure with your CA: set security.caSecret" -}}
{{- else if or .Release.IsUpgrade (lookup "v1" "PersistentVolumeClaim" $namespace (print "data-" $name "-0")) -}}
{{- else if lookup "v1" "Service" $namespace "" -}}
  {{- /* A list is never an empty value, unless Helm has no access to the cluster. */ -}}
  true
{{- else -}}
  {{- fail "without access to the cluster, set security.enabled: true for a new release, false to keep an insecure one as it is" -}}
{{- end -}}
{{- end -}}

{{- define "evener.caSecret" -}}
{{- (.Values.security).caSecret | default (print .Release.Name "-ca") -}}
{{- end -}}

{{- define "evener.adminSecret" -}}
{{- (.Values.security).adminSecret | default (print .Release.Name "-admin") -}}
{{- end -}}
