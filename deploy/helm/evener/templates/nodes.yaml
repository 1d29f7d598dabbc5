{{- $secure := include "evener.secure" . }}
{{- $open := or (not $secure) (.Values.security).insecureClients }}
{{- $scheme := empty $secure | ternary "HTTP" "HTTPS" }}
# The nodes. Only they reach each other's peer port; clients come through the service below.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: { app: {{ .Release.Name }} }
spec:
  serviceName: {{ .Release.Name }}-peers
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: {{ .Release.Name }} }
  template:
    metadata:
      labels: { app: {{ .Release.Name }} }
    spec:
      terminationGracePeriodSeconds: 60
      securityContext: { runAsNonRoot: true, runAsUser: 4750, fsGroup: 4750 }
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
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/bin/sh, -c]
          # The first pod creates the cluster once the second one has answered that there is none, or if it is alone.
          args:
            - |
              [ "$NAME" = "{{ .Release.Name }}-0" ] && export EVENER_CLUSTER__BOOTSTRAP=true
              join="{{ .Release.Name }}-0.$PEERS:4751"
              {{ eq (int .Values.replicas) 1 }} || join="$join,{{ .Release.Name }}-1.$PEERS:4751"
              exec /usr/local/bin/evener serve --name "$NAME" \
                --listen 0.0.0.0:4750 --peer-listen 0.0.0.0:4751 {{ if $open }}--insecure-listen {{ end }}\
                --advertise "$NAME.$PEERS:4750" --peer-advertise "$NAME.$PEERS:4751" \
                --join "$join"
          env:
            - name: NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: PEERS, value: {{ .Release.Name }}-peers }
            - { name: EVENER_NODE__DATA, value: /var/lib/evener }
            # The name of the service below; any other host name is refused.
            - name: EVENER_HTTP__ALLOWED_HOSTS
              value: "{{ .Release.Name }},{{ .Values.allowedHosts }}"
            - { name: EVENER_PROCESSING__ALLOW_EXEC, value: "{{ .Values.allowExec }}" }
            {{- if $secure }}
            - { name: EVENER_SECURITY__TLS_CA, value: /credentials/tls.crt }
            - { name: EVENER_SECURITY__TLS_CA_KEY, value: /credentials/tls.key }
            - { name: EVENER_SECURITY__ADMIN_TOKEN_FILE, value: /credentials/token }
            - { name: EVENER_SECURITY__INSECURE_CLIENTS, value: "{{ not (empty $open) }}" }
            {{- $service := print .Release.Name "." .Release.Namespace }}
            - name: EVENER_SECURITY__TLS_NAMES
              value: "{{ $service }},{{ $service }}.svc,{{ $service }}.svc.cluster.local"
            {{- end }}
          ports:
            - { name: http, containerPort: 4750 }
            - { name: peer, containerPort: 4751 }
          livenessProbe: { httpGet: { path: /livez, port: http, scheme: {{ $scheme }} }, periodSeconds: 5 }
          readinessProbe: { httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }, periodSeconds: 2 }
          resources:
            requests: { cpu: {{ .Values.resources.requests.cpu }}, memory: {{ .Values.resources.requests.memory }} }
            limits: { memory: {{ .Values.resources.limits.memory }} }
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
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
        accessModes: [ReadWriteOnce]
        storageClassName: {{ .Values.storageClass | toJson }}
        resources: { requests: { storage: {{ .Values.storage }} } }
---
# Nodes find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-peers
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
