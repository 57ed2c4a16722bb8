# Three stateless brokers over an S3 server, with their journal in PostgreSQL: docker compose -f deploy/compose/journal.yml up
# Clients on this machine connect to 127.0.0.1:9092, 9093 or 9094.

# Without a project name, this would share the volume s3 with three-brokers.yml, whose cluster would adopt the journal for good.
name: klamm-journal

x-broker: &broker
  image: klamm
  pull_policy: never
  depends_on: { bucket: { condition: service_completed_successfully }, postgres: { condition: service_healthy } }
  stop_grace_period: 60s
  environment: &environment
    KLAMM_STORE: s3://klamm/cluster
    KLAMM_STORE_JOURNAL: postgres://klamm:klamm-local@postgres/klamm
    KLAMM_PEER_LISTEN: 0.0.0.0:9093
    AWS_ACCESS_KEY_ID: klamm-local
    AWS_SECRET_ACCESS_KEY: klamm-local
    AWS_REGION: us-east-1
    AWS_ENDPOINT_URL: http://s3:9000
    AWS_ALLOW_HTTP: "true"

services:
  # MinIO has withdrawn its images from Docker Hub. These are its own, too.
  s3:
    image: quay.io/minio/minio
    command: server /data
    environment: { MINIO_ROOT_USER: klamm-local, MINIO_ROOT_PASSWORD: klamm-local }
    volumes: ["s3:/data"]
  bucket:
    image: quay.io/minio/mc
    depends_on: [s3]
    entrypoint: >
      sh -c "until mc alias set s3 http://s3:9000 klamm-local klamm-local; do sleep 1; done; mc mb -p s3/klamm"
  postgres:
    image: postgres:17
    environment: { POSTGRES_USER: klamm, POSTGRES_PASSWORD: klamm-local }
    # Over TCP, because the image's first start runs a temporary server on the Unix socket.
    healthcheck: { test: [CMD, pg_isready, -h, 127.0.0.1, -U, klamm], interval: 2s, retries: 60 }
    # The newest acknowledged writes are only here.
    volumes: ["postgres:/var/lib/postgresql/data"]
  broker1:
    <<: *broker
    # For all three: several builds of one tag collide.
    build: { context: ../.., dockerfile: deploy/Dockerfile, args: [KLAMM_COMMIT] }
    ports: ["127.0.0.1:9092:9092"]
    environment: { <<: *environment, KLAMM_ADVERTISED_ADDRESS: "127.0.0.1:9092", KLAMM_PEER_HOST: broker1 }
  broker2:
    <<: *broker
    ports: ["127.0.0.1:9093:9092"]
    environment: { <<: *environment, KLAMM_ADVERTISED_ADDRESS: "127.0.0.1:9093", KLAMM_PEER_HOST: broker2 }
  broker3:
    <<: *broker
    ports: ["127.0.0.1:9094:9092"]
    environment: { <<: *environment, KLAMM_ADVERTISED_ADDRESS: "127.0.0.1:9094", KLAMM_PEER_HOST: broker3 }

volumes: { s3: {}, postgres: {} }
