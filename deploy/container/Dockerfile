# docker build -f deploy/container/Dockerfile -t tidelog .
#
# One static binary in an empty image: no shell, no package manager, no libc to update.
FROM rust:1.95-alpine AS build
# jemalloc, zstd and ring are compiled from C and assembly.
RUN apk add --no-cache musl-dev gcc make
WORKDIR /src
COPY . .
# For `tidelog version --verbose`, because the build has no repository.
ARG TIDELOG_COMMIT
RUN cargo build --profile dist --locked --package tidelog \
 && install -D target/dist/tidelog /image/usr/local/bin/tidelog \
 && install -d -o 65532 -g 65532 -m 0750 /image/var/lib/tidelog /image/var/lib/tidelog-journal

FROM scratch
COPY --from=build /image/ /
USER 65532:65532
ENV TIDELOG_DATA_DIR=/var/lib/tidelog \
    TIDELOG_LISTENERS=0.0.0.0:9092 \
    TIDELOG_PEER_LISTENER=0.0.0.0:9192 \
    TIDELOG_HTTP_LISTENER=0.0.0.0:9292 \
    TIDELOG_LOG=info
VOLUME /var/lib/tidelog
EXPOSE 9092 9192 9292
# A graceful shutdown can take several seconds; use docker stop --time 60.
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s --retries=3 CMD ["/usr/local/bin/tidelog", "health"]
ENTRYPOINT ["/usr/local/bin/tidelog"]
CMD ["start"]
