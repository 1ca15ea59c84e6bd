# The operator's image, for the architecture that it is built on: docker build -t localhost/rivven-operator:dev .
# With --build-arg PROFILE=dev it is not optimized, and builds in a fraction of the time. That is enough for the quick start.
# An image with only the worker, which the operator's image has too: docker build -t rivven-worker --target worker .
# Docker needs BuildKit for the cache mounts: before version 23, set DOCKER_BUILDKIT=1.
ARG BUILDER=rust:1.95.0-slim-bookworm@sha256:d7482085ff5b415f84dba5647ae71606650bdef00db7aeb69f4b3d170c3e4082
FROM $BUILDER AS source
WORKDIR /source
COPY . .
ENV RUSTFLAGS="-C target-feature=+crt-static" CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_STRIP=symbols

FROM source AS build
# What was compiled is kept between builds. The crates of this repository are compiled each time: cargo recognizes changes by time,
# and the files of another branch may be older than what was made of this one.
# Cargo's own lock is outside the mounts, so builds for one architecture take turns, and each architecture has its own caches.
# `cargo auditable` puts the list of its crates into each program. The quick build does not wait for that tool.
ARG TARGETARCH
ARG PROFILE=release
RUN --mount=type=cache,id=rivven-registry-$TARGETARCH,sharing=locked,target=/usr/local/cargo/registry \
    --mount=type=cache,id=rivven-target-$TARGETARCH,sharing=locked,target=/target \
    find . \( -name lib.rs -o -name main.rs \) -exec touch {} + && \
    target="$(rustc --print host-tuple)" && \
    cargo=cargo && \
    if [ "$PROFILE" != dev ]; then \
      RUSTFLAGS='' cargo install cargo-auditable --version 0.7.7 --locked --debug --root /target/tools && \
      cargo="/target/tools/bin/cargo-auditable auditable"; \
    fi && \
    $cargo build --profile "$PROFILE" --locked --package rivven-operator --package rivven-backup --package rivven-proxy --package rivven-wal-trimmer \
      --package rivven-worker --target "$target" --target-dir /target && \
    cd "/target/$target/$([ "$PROFILE" = dev ] && echo debug || echo "$PROFILE")" && \
    cp rivven-operator rivven-backup rivven-proxy rivven-wal-trimmer rivven-worker /

FROM scratch AS base
LABEL org.opencontainers.image.licenses=Apache-2.0
COPY --from=source /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
USER 65532:65532

FROM base AS worker
COPY --from=build /rivven-worker /
ENTRYPOINT ["/rivven-worker"]

FROM base
COPY --from=build /rivven-operator /rivven-backup /rivven-proxy /rivven-wal-trimmer /rivven-worker /
ENTRYPOINT ["/rivven-operator"]
