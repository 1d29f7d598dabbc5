# An odd number: voters are promoted in pairs.
replicas: 3
image:
  repository: evener
  tag: "0.2.0"
  pullPolicy: IfNotPresent
# The persistent volume of each node.
storage: 20Gi
# Its storage class; null means the cluster's default.
storageClass: null
# The topology key over which nodes are spread, for example topology.kubernetes.io/zone.
spreadOver: kubernetes.io/hostname
# Additional host names in clients' requests (NAME.NAMESPACE.svc, an ingress), separated by commas.
allowedHosts: ""
security:
  # TLS and tokens. With null, a new release is secure and an existing one stays as it is. `helm template` and Argo CD
  # cannot tell the two apart, so they need true or false.
  enabled: null
  # A secret with a CA for this cluster alone (tls.crt, tls.key), such as that of a cert-manager Certificate with isCA,
  # and a secret with the first admin token (token). The chart generates those that are not named. Name both for
  # `helm template` and Argo CD, which would generate new ones each time.
  caSecret: ""
  adminSecret: ""
  # Also serve clients without TLS and tokens, while you migrate them.
  insecureClients: false
# Whether nodes run handler programs, which must be in the image, and clients may create processors that do.
allowExec: false
# Provide handler programs in your own image (FROM evener, with the interpreter and the programs), or put them into a
# volume with an init container or a config map, for example
#   extraVolumes: [{ name: handlers, configMap: { name: handlers, defaultMode: 0555 } }]
#   extraVolumeMounts: [{ name: handlers, mountPath: /handlers, readOnly: true }]
#   workingDir: /handlers
initContainers: []
extraVolumes: []
extraVolumeMounts: []
# Relative paths in `processor create --exec` are resolved here.
workingDir: /var/lib/evener
resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 2Gi
