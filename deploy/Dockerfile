# The binary and what glibc needs, run by an unprivileged user. Build from the repository's root:
#   docker build -f deploy/Dockerfile --build-arg EVENER_COMMIT="$(git rev-parse HEAD)" -t evener .
FROM rust:1.95-slim-bookworm AS build
WORKDIR /src
COPY . .
ARG EVENER_COMMIT
RUN cargo build --profile dist --locked --bin evener --features axon,brokers,mongodb,otlp,postgres,s3

FROM debian:bookworm-slim
# compose.yaml creates its CA with openssl.
RUN apt-get update && apt-get install -y --no-install-recommends openssl && rm -rf /var/lib/apt/lists/*
RUN useradd --system --uid 4750 --home-dir /var/lib/evener --create-home evener
COPY --from=build /src/target/dist/evener /usr/local/bin/evener
# For TLS to webhooks, brokers, databases and trace receivers.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
USER evener
WORKDIR /var/lib/evener
# Inside of a container loopback is unreachable from outside, so it listens on every address. Without --secure,
# publish the port on loopback only, or within a trusted network.
#   docker run -p 127.0.0.1:4750:4750 -v evener:/var/lib/evener evener serve --bootstrap --secure
# Further nodes need addresses that others can reach: EVENER_NODE__ADVERTISE and EVENER_NODE__PEER_ADVERTISE, as in
# compose.yaml.
ENV EVENER_NODE__DATA=/var/lib/evener \
    EVENER_NODE__LISTEN=0.0.0.0:4750 \
    EVENER_NODE__PEER_LISTEN=0.0.0.0:4751 \
    EVENER_NODE__ADVERTISE=127.0.0.1:4750 \
    EVENER_NODE__PEER_ADVERTISE=127.0.0.1:4751 \
    EVENER_NODE__INSECURE_LISTEN=true
VOLUME /var/lib/evener
EXPOSE 4750 4751
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/evener"]
CMD ["serve"]
