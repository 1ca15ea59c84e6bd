# The operator's image, for the architecture that it is built on: docker build -t rivven-operator .
FROM rust:1.95.0-slim-bookworm@sha256:d7482085ff5b415f84dba5647ae71606650bdef00db7aeb69f4b3d170c3e4082 AS build
WORKDIR /source
COPY . .
# What was compiled is kept between builds. The crates of this repository are compiled each time: cargo recognizes changes by time,
# and the files of another branch may be older than what was made of this one.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/target \
    touch backup/src/lib.rs backup/src/main.rs fsm/src/lib.rs src/lib.rs src/main.rs && \
    target="$(rustc --print host-tuple)" && \
    RUSTFLAGS="-C target-feature=+crt-static" \
      cargo build --release --locked --package rivven-operator --package rivven-backup \
        --target "$target" --target-dir "/target/$target" && \
    cp "/target/$target/$target/release/rivven-operator" "/target/$target/$target/release/rivven-backup" /

FROM scratch
LABEL org.opencontainers.image.source=https://github.com/hupe1980/rivven-operator
LABEL org.opencontainers.image.licenses=Apache-2.0
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /rivven-operator /rivven-backup /
USER 65532:65532
ENTRYPOINT ["/rivven-operator"]
