{{- $secure := include "evener.secure" . }}
{{- $open := or (not $secure) (.Values.security).insecureClients }}
{{- $scheme := empty $secure | ternary "HTTP" "HTTPS" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: { app: {{ .Release.Name }} }
spec:
  serviceName: {{ .Release.Name }}-peers
  replicas: {{ empty (.Values.restore).claim | ternary .Values.replicas 0 }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: {{ .Release.Name }} }
  template:
    metadata:
      labels: { app: {{ .Release.Name }} }
    spec:
      terminationGracePeriodSeconds: 60
      {{- include "evener.pod" . | nindent 6 }}
      # Nodes of one machine are lost together.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ .Values.spreadOver }}
                labelSelector: { matchLabels: { app: {{ .Release.Name }} } }
      initContainers: {{ .Values.initContainers | toJson }}
      volumes:
        {{- range .Values.extraVolumes }}
        - {{ . | toJson }}
        {{- end }}
        {{- if $secure }}
        - name: credentials
          projected:
            defaultMode: 0440
            sources:
              - secret: { name: {{ include "evener.caSecret" . }} }
              - secret: { name: {{ include "evener.adminSecret" . }} }
        {{- end }}
      containers:
        - name: evener
          {{- include "evener.container" . | nindent 10 }}
          command: [/bin/sh, -c]
          # The first pod creates the cluster once the second one has answered that there is none, or if it is alone.
          args:
            - |
              [ "$NAME" = "{{ .Release.Name }}-0" ] && export EVENER_CLUSTER__BOOTSTRAP=true
              [ -z "$POD_ZONE" ] || export EVENER_NODE__ZONE="${EVENER_NODE__ZONE:-$POD_ZONE}"
              join="{{ .Release.Name }}-0.$PEERS:4751"
              {{ eq (int .Values.replicas) 1 }} || join="$join,{{ .Release.Name }}-1.$PEERS:4751"
              exec /usr/local/bin/evener serve --name "$NAME" \
                --listen 0.0.0.0:4750 --peer-listen 0.0.0.0:4751 {{ if $open }}--insecure-listen {{ end }}\
                --advertise "$NAME.$PEERS.{{ .Release.Namespace }}.svc:4750" --peer-advertise "$NAME.$PEERS:4751" \
                --join "$join"
          env:
            - name: NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: PEERS, value: {{ .Release.Name }}-peers }
            - { name: EVENER_NODE__DATA, value: /var/lib/evener }
            {{- with .Values.zoneLabel }}
            - name: POD_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['{{ . }}']" } }
            {{- end }}
            # These are also the names in the node's certificate.
            - { name: EVENER_HTTP__ALLOWED_HOSTS, value: {{ include "evener.hosts" . | quote }} }
            - { name: EVENER_PROCESSING__ALLOW_EXEC, value: "{{ .Values.allowExec }}" }
            {{- if $secure }}
            - { name: EVENER_SECURITY__TLS_CA, value: /credentials/tls.crt }
            - { name: EVENER_SECURITY__TLS_CA_KEY, value: /credentials/tls.key }
            - { name: EVENER_SECURITY__ADMIN_TOKEN_FILE, value: /credentials/token }
            - { name: EVENER_SECURITY__INSECURE_CLIENTS, value: "{{ not (empty $open) }}" }
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ . | toJson }}
            {{- end }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{ . | toJson }}
          {{- end }}
          ports:
            - { name: http, containerPort: 4750 }
            - { name: peer, containerPort: 4751 }
          livenessProbe: { httpGet: { path: /livez, port: http, scheme: {{ $scheme }} }, periodSeconds: 5 }
          readinessProbe: { httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }, periodSeconds: 2 }
          resources: {{ .Values.resources | toJson }}
          workingDir: {{ .Values.workingDir }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/evener }
            {{- if $secure }}
            - { name: credentials, mountPath: /credentials, readOnly: true }
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ . | toJson }}
            {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        {{- include "evener.claim" . | nindent 8 }}
---
# Nodes find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-peers
  labels: { app: {{ .Release.Name }}, app.kubernetes.io/component: peers }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: {{ .Release.Name }} }
  ports:
    - { name: peer, port: 4751 }
    - { name: http, port: 4750 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  selector: { app: {{ .Release.Name }} }
  ports:
    - { name: http, port: 4750 }
---
# A drain of machines never takes the quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: {{ .Release.Name }} }
