# The broker as an image: docker build -f deploy/Dockerfile -t klamm .
# With --build-arg BINARY=prebuilt, it takes prebuilt/amd64/klamm or prebuilt/arm64/klamm, and compiles nothing.
ARG BINARY

FROM rust:1.100-bookworm AS build
# The clients that train the optimiser.
COPY --from=python:3.14-bookworm /usr/local/ /usr/local/
COPY --from=maven:3.10-eclipse-temurin-25 /opt/java/openjdk /opt/java
COPY --from=maven:3.10-eclipse-temurin-25 /usr/share/maven /opt/maven
WORKDIR /klamm
COPY rust-toolchain.toml .
RUN ldconfig && rustup toolchain install --no-self-update && rustup component add llvm-tools
COPY . .
# Such as --build-arg FEATURES=sql.
ARG FEATURES=
# For klamm --version, since the context has no .git: --build-arg KLAMM_COMMIT=$(git rev-parse HEAD). RUN has it in its environment.
ARG KLAMM_COMMIT
ARG TARGETARCH
# The caches keep the compiled dependencies. Cargo compares file times, so without touch it would reuse the code of a newer checkout.
RUN --mount=type=cache,id=klamm-registry-${TARGETARCH},target=/usr/local/cargo/registry,sharing=locked \
  --mount=type=cache,id=klamm-target-${TARGETARCH},target=/klamm/target,sharing=locked \
  export PATH="/opt/java/bin:/opt/maven/bin:$(printenv PATH)" KLAMM_CACHE=/klamm/target/clients \
  && find crates -type f -exec touch {} + \
  && cp "$(bench/run pgo --features "$FEATURES")" /usr/local/bin/

FROM scratch AS prebuilt
ARG TARGETARCH
COPY --chmod=755 prebuilt/${TARGETARCH}/klamm /usr/local/bin/

# The default is here because Buildah 1.28 skips a stage that only the default of an ARG names.
FROM ${BINARY:-build} AS binary

FROM debian:bookworm-slim
# klamm loads libgssapi_krb5.so.2 at run time, for Kerberos.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates libgssapi-krb5-2 && rm -rf /var/lib/apt/lists/* \
  && useradd --system --uid 10001 --create-home --home-dir /var/lib/klamm klamm \
  && install -d -o klamm /var/lib/kafka /var/lib/kafka/data /bitnami /bitnami/kafka /etc/confluent/docker
COPY --from=binary /usr/local/bin/klamm /usr/local/bin/
# A binary for another processor or a newer glibc fails the build here.
RUN klamm --version
COPY deploy/entry /usr/local/bin/klamm-entry
# Where images of Apache Kafka and of Confluent have their start: Testcontainers' modules call it.
COPY deploy/kafka-run /etc/kafka/docker/run
COPY deploy/confluent/bash-config deploy/confluent/launch deploy/confluent/run /etc/confluent/docker/
COPY deploy/confluent/kafka-storage deploy/confluent/zookeeper-server-start /usr/local/bin/
# The modules' start scripts edit these two.
COPY --chown=klamm deploy/confluent/configure /etc/confluent/docker/configure
COPY --chown=klamm deploy/confluent/configure /etc/confluent/docker/ensure
USER 10001
WORKDIR /var/lib/klamm
# Whoever publishes the ports decides who reaches them: docs/operate/security.md has logins.
ENV KLAMM_LISTEN=0.0.0.0:9092 KLAMM_HTTP=0.0.0.0:8080 KLAMM_INSECURE=true KLAMM_DATA=/var/lib/klamm/data KLAMM_KAFKA_ENV=true
EXPOSE 9092 9093 8080
ENTRYPOINT ["klamm-entry"]
