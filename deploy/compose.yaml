# Three nodes on one machine, to try things out:
#   docker compose -f deploy/compose.yaml up --build --detach
#   docker compose -f deploy/compose.yaml cp node-1:/credentials/ca.pem .
#   docker compose -f deploy/compose.yaml cp node-1:/credentials/admin.token .
#   evener cluster status --server https://127.0.0.1:4750 --ca ca.pem --token-file admin.token
x-node: &node
  # The service `credentials` builds it.
  image: evener
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  command: [serve, --config, /credentials/evener.toml]
  depends_on: { credentials: { condition: service_completed_successfully } }

x-environment: &environment
  EVENER_NODE__LISTEN: 0.0.0.0:4750
  EVENER_NODE__PEER_LISTEN: 0.0.0.0:4751
  # Only for a cluster that was created without TLS.
  EVENER_NODE__INSECURE_LISTEN: "true"
  # Handler programs must be in the image, and are run only if this is true.
  EVENER_PROCESSING__ALLOW_EXEC: "false"

services:
  # Creates the CA and the admin token of a new cluster. One that already exists without them stays as it is.
  credentials:
    build: { context: .., dockerfile: deploy/Dockerfile }
    image: evener
    pull_policy: build
    user: root
    working_dir: /credentials
    volumes: ["credentials:/credentials", "node-1:/nodes/1:ro", "node-2:/nodes/2:ro", "node-3:/nodes/3:ro"]
    entrypoint: [/bin/sh, -ec]
    command:
      - |
        [ ! -e evener.toml ] || exit 0
        umask 077
        : > settings
        if ! ls /nodes/*/identity > /dev/null 2>&1; then
          openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 10950 -subj "/CN=Evener CA" \
            -addext keyUsage=critical,keyCertSign -keyout ca.key -out ca.pem
          openssl rand -hex 32 > admin.token
          printf 'security.%s = "/credentials/%s"\n' tls_ca ca.pem tls_ca_key ca.key admin_token_file admin.token > settings
        fi
        chown evener ./*
        mv settings evener.toml
  node-1:
    <<: *node
    hostname: node-1
    environment:
      <<: *environment
      EVENER_NODE__NAME: node-1
      EVENER_NODE__ADVERTISE: node-1:4750
      EVENER_NODE__PEER_ADVERTISE: node-1:4751
      # Creates the cluster once the others have answered that there is none.
      EVENER_CLUSTER__BOOTSTRAP: "true"
      EVENER_CLUSTER__JOIN: node-2:4751,node-3:4751
    ports: ["127.0.0.1:4750:4750"]
    volumes: ["node-1:/var/lib/evener", "credentials:/credentials:ro"]
  node-2:
    <<: *node
    hostname: node-2
    environment:
      <<: *environment
      EVENER_NODE__NAME: node-2
      EVENER_NODE__ADVERTISE: node-2:4750
      EVENER_NODE__PEER_ADVERTISE: node-2:4751
      EVENER_CLUSTER__JOIN: node-1:4751,node-3:4751
    ports: ["127.0.0.1:4760:4750"]
    volumes: ["node-2:/var/lib/evener", "credentials:/credentials:ro"]
  node-3:
    <<: *node
    hostname: node-3
    environment:
      <<: *environment
      EVENER_NODE__NAME: node-3
      EVENER_NODE__ADVERTISE: node-3:4750
      EVENER_NODE__PEER_ADVERTISE: node-3:4751
      EVENER_CLUSTER__JOIN: node-1:4751,node-2:4751
    ports: ["127.0.0.1:4770:4750"]
    volumes: ["node-3:/var/lib/evener", "credentials:/credentials:ro"]

volumes:
  node-1:
  node-2:
  node-3:
  credentials:
