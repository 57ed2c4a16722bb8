# One broker with its data in a volume: docker compose -f deploy/compose/one-broker.yml up
# Clients on this machine connect to 127.0.0.1:9092.
services:
  broker:
    build: { context: ../.., dockerfile: deploy/Dockerfile, args: [KLAMM_COMMIT] }
    image: klamm
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:8080:8080"]
    environment: { KLAMM_ADVERTISED_ADDRESS: "127.0.0.1:9092" }
    volumes: ["data:/var/lib/klamm"]
    stop_grace_period: 60s

volumes: { data: {} }
