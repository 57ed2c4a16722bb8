# The operator as an image: docker build -f deploy/operator/Dockerfile -t klamm-operator .
# It takes the program klamm from the brokers' image, so build deploy/Dockerfile first.
ARG KLAMM_IMAGE=klamm
FROM ${KLAMM_IMAGE} AS broker

FROM rust:1.95-bookworm AS build
WORKDIR /operator
COPY operator .
RUN cargo build --release --locked && cp target/release/klamm-operator /usr/local/bin/

FROM debian:bookworm-slim
COPY --from=broker /usr/local/bin/klamm /usr/local/bin/
COPY --from=build /usr/local/bin/klamm-operator /usr/local/bin/
USER 10001
ENV KLAMM_BIN=/usr/local/bin/klamm
ENTRYPOINT ["klamm-operator"]
