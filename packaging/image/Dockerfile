# In the repository's root, `docker compose build ottla kafka` builds both images from source.
# To use the binary of packaging/build instead:
#   docker build -f packaging/image/Dockerfile --target ottla -t ottla .
#   docker build -f packaging/image/Dockerfile --target kafka -t localhost/ottla-kafka .

# `prebuilt` or `source`
ARG BINARY=prebuilt

FROM scratch AS binary-prebuilt
ARG TARGETARCH
COPY target/dist/linux-$TARGETARCH/ /dist/

FROM rust:1.100-bookworm AS binary-source
WORKDIR /src
COPY Cargo.toml Cargo.lock LICENSE ./
COPY .cargo .cargo
COPY crates crates
COPY fuzz fuzz
COPY internal internal
COPY tests tests
COPY packaging/licences packaging/licences
COPY packaging/build packaging/notices packaging/image/compile packaging/
ARG TARGETARCH
ARG JOBS
RUN --mount=type=cache,id=ottla-crates,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,id=ottla-target-$TARGETARCH,target=/cache,sharing=locked \
    CARGO_TARGET_DIR=/cache packaging/compile && mv target/dist/linux-$TARGETARCH /dist

FROM binary-$BINARY AS binary

# This stage copies Debian's programs. For another architecture, it needs emulation.
FROM debian:bookworm-slim AS kafka-root
# The upgrade selects versions whose sources Debian still offers.
RUN apt-get update && apt-get upgrade -y && apt-get install -y --no-install-recommends busybox-static ca-certificates netcat-openbsd
COPY packaging/image /recipe
RUN /recipe/make-root kafka /image

# A release includes the sources of the image's GPL and LGPL programs.
FROM kafka-root AS download-sources
COPY packaging/sources /recipe/
RUN /recipe/sources /sources.tar bash busybox-static libc6

FROM scratch AS kafka-sources
ARG TARGETARCH
COPY --from=download-sources /sources.tar /ottla-kafka-image-sources-linux-$TARGETARCH.tar

FROM --platform=$BUILDPLATFORM debian:bookworm-slim AS ottla-root
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates
COPY packaging/image /recipe
RUN /recipe/make-root ottla /image

FROM scratch AS kafka
COPY --from=kafka-root /image/ /
COPY --from=binary --chmod=755 /dist/ottla /usr/bin/ottla
COPY --from=binary /dist/third-party-notices /usr/share/doc/ottla/
COPY LICENSE /usr/share/doc/ottla/
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin:/opt/kafka/bin KAFKA_HOME=/opt/kafka OTTLA_IMAGE=inside-ottla-kafka CLUSTER_ID=5L6g3nShT-eMCtK--X86sw
USER 1000:1000
EXPOSE 9092
VOLUME ["/var/lib/kafka/data"]
# No HEALTHCHECK, as in apache/kafka: containers that only run tools use this image too.
ENTRYPOINT ["/entrypoint.sh"]
CMD ["/etc/kafka/docker/run"]

FROM scratch AS ottla
COPY --from=ottla-root /image/ /
COPY --from=binary --chmod=755 /dist/ottla /usr/bin/ottla
COPY --from=binary /dist/third-party-notices /usr/share/doc/ottla/
COPY LICENSE /usr/share/doc/ottla/
ENV PATH=/usr/bin OTTLA_IMAGE=inside-ottla
USER 65532:65532
EXPOSE 9092 9080
VOLUME ["/var/lib/ottla"]
HEALTHCHECK --interval=5s --timeout=10s --start-period=60s CMD ["/usr/bin/ottla", "health"]
ENTRYPOINT ["/usr/bin/ottla"]
CMD ["serve"]
