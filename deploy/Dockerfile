# The broker as an image: docker build -f deploy/Dockerfile -t klamm .
FROM rust:1.95-bookworm AS build
WORKDIR /klamm
COPY . .
# Such as --build-arg FEATURES=sql.
ARG FEATURES=
# For klamm --version, since the context has no .git: --build-arg KLAMM_COMMIT=$(git rev-parse HEAD). RUN has it in its environment.
ARG KLAMM_COMMIT
RUN cargo build --profile dist --locked --features "iceberg $FEATURES" && cp target/dist/klamm /usr/local/bin/

FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/* \
  && useradd --system --uid 10001 --create-home --home-dir /var/lib/klamm klamm \
  && install -d -o klamm /var/lib/kafka /var/lib/kafka/data /bitnami /bitnami/kafka /etc/confluent/docker
COPY --from=build /usr/local/bin/klamm /usr/local/bin/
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
