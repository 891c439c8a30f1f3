# From source:
#   docker build -f deploy/container/Dockerfile -t tidelog .
# From a binary, without any base image:
#   deploy/container/collect BINARY target/image
#   docker build -f deploy/container/Dockerfile --build-arg FILES=prebuilt -t tidelog target/image
# For the development image, add `--target dev` to the build, and `--dev` to `collect`.
ARG FILES=source

FROM scratch AS prebuilt
COPY . /image/

FROM docker.io/library/rust:1.100-alpine AS source
# jemalloc, zstd and ring are compiled from C and assembly.
RUN apk add --no-cache musl-dev gcc make bash ca-certificates
WORKDIR /src
COPY . .
# For `tidelog version --verbose`, because the build has no repository.
ARG TIDELOG_COMMIT
RUN cargo build --profile dist --locked --package tidelog \
 && deploy/container/collect --dev target/dist/tidelog /image

FROM ${FILES} AS files

FROM scratch AS base
COPY --from=files /image/root/ /
# OpenShift runs a container as an arbitrary user in group 0.
COPY --from=files --chown=65532:0 /image/volumes/ /var/lib/
USER 65532:65532
ENV PATH=/usr/local/bin:/bin \
    TIDELOG_DATA_DIR=/var/lib/tidelog \
    TIDELOG_HTTP_LISTENER=0.0.0.0:9292 \
    TIDELOG_LOG=info
# A graceful shutdown can take several seconds; use docker stop --time 60.
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s --retries=3 CMD ["/usr/local/bin/tidelog", "health"]

# Stands in for Kafka's image in Testcontainers, which needs a shell and replaces the command.
FROM base AS dev
COPY --from=files /image/dev/ /
# Testcontainers binds the controller's listener to all addresses, and never runs `tidelog cluster form`.
ENV TIDELOG_CLUSTER_FORMATION_ENABLE=true
# Its scripts write to the working directory.
WORKDIR /tmp
# No EXPOSE: on Podman, the module for Node waits until each exposed port is published.
CMD ["/etc/kafka/docker/run"]

# The default target has neither a shell nor a package manager.
FROM base AS broker
ENV TIDELOG_LISTENERS=0.0.0.0:9092 \
    TIDELOG_PEER_LISTENER=0.0.0.0:9192
VOLUME /var/lib/tidelog
EXPOSE 9092 9192 9292
ENTRYPOINT ["/usr/local/bin/tidelog"]
CMD ["start"]
