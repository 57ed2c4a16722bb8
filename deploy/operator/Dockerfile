# The operator as an image: docker build -f deploy/operator/Dockerfile -t klamm-operator .
# It takes the program klamm from the brokers' image, so build deploy/Dockerfile first.
ARG KLAMM_IMAGE=klamm
# With --build-arg BINARY=prebuilt, it takes prebuilt/amd64/klamm-operator or prebuilt/arm64/klamm-operator, and compiles nothing.
ARG BINARY
FROM ${KLAMM_IMAGE} AS broker

FROM rust:1.100-bookworm AS build
# The operator shares one crate with the broker. That crate takes its version from the broker's workspace.
COPY Cargo.toml /source/
COPY crates/foundation/resources /source/crates/foundation/resources
COPY operator /source/operator
WORKDIR /source/operator
ARG TARGETARCH
# The caches keep the compiled dependencies. Cargo compares file times, so without touch it would reuse the code of a newer checkout.
RUN --mount=type=cache,id=klamm-operator-registry-${TARGETARCH},target=/usr/local/cargo/registry,sharing=locked \
  --mount=type=cache,id=klamm-operator-target-${TARGETARCH},target=/source/operator/target,sharing=locked \
  find src ../crates -type f -exec touch {} + \
  && cargo build --release --locked && cp target/release/klamm-operator /usr/local/bin/

FROM scratch AS prebuilt
ARG TARGETARCH
COPY --chmod=755 prebuilt/${TARGETARCH}/klamm-operator /usr/local/bin/

# The default is here because Buildah 1.28 skips a stage that only the default of an ARG names.
FROM ${BINARY:-build} AS binary

FROM debian:bookworm-slim
COPY --from=broker /usr/local/bin/klamm /usr/local/bin/
COPY --from=binary /usr/local/bin/klamm-operator /usr/local/bin/
# A binary for another processor or a newer glibc fails the build here.
RUN klamm --version && klamm-operator --version
USER 10001
ENV KLAMM_BIN=/usr/local/bin/klamm
ENTRYPOINT ["klamm-operator"]
