# Three brokers on one machine: docker compose -f deploy/container/compose.yaml up --build --detach
# Other containers of this project reach them at broker-1:9092, broker-2:9092 and broker-3:9092. All other clients use
# HOST:9092, :9093 and :9094, where HOST is TIDELOG_HOST or 127.0.0.1. These ports have no authentication, so they are
# published on 127.0.0.1 unless TIDELOG_BIND is another address. On three machines, build the image and run one service on
# each, publish port 9192, and replace the addresses with those of the machines.
x-broker: &broker
  image: tidelog
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 60s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 1048576

x-settings: &settings
  TIDELOG_LISTENERS: "INTERNAL://0.0.0.0:9092,EXTERNAL://0.0.0.0:9094"
  TIDELOG_LISTENER_SECURITY_PROTOCOL_MAP: "INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT"
  TIDELOG_SEED_BROKERS: "1@broker-1:9192,2@broker-2:9192,3@broker-3:9192"
  # On three machines, omit this line, and run `tidelog cluster form` once.
  TIDELOG_CLUSTER_FORMATION_ENABLE: "true"
  TIDELOG_DEFAULT_REPLICATION_FACTOR: "3"
  TIDELOG_NUM_PARTITIONS: "6"

services:
  broker-1:
    <<: *broker
    # Only one service builds the image, because concurrent builds of one tag can fail.
    build:
      context: ../..
      dockerfile: deploy/container/Dockerfile
    environment:
      <<: *settings
      TIDELOG_BROKER_ID: "1"
      TIDELOG_ADVERTISED_LISTENERS: "INTERNAL://broker-1:9092,EXTERNAL://${TIDELOG_HOST:-127.0.0.1}:9092"
    ports: ["${TIDELOG_BIND:-127.0.0.1}:9092:9094", "127.0.0.1:9292:9292"]
    volumes: ["data-1:/var/lib/tidelog"]
  broker-2:
    <<: *broker
    environment:
      <<: *settings
      TIDELOG_BROKER_ID: "2"
      TIDELOG_ADVERTISED_LISTENERS: "INTERNAL://broker-2:9092,EXTERNAL://${TIDELOG_HOST:-127.0.0.1}:9093"
    ports: ["${TIDELOG_BIND:-127.0.0.1}:9093:9094", "127.0.0.1:9293:9292"]
    volumes: ["data-2:/var/lib/tidelog"]
  broker-3:
    <<: *broker
    environment:
      <<: *settings
      TIDELOG_BROKER_ID: "3"
      TIDELOG_ADVERTISED_LISTENERS: "INTERNAL://broker-3:9092,EXTERNAL://${TIDELOG_HOST:-127.0.0.1}:9094"
    ports: ["${TIDELOG_BIND:-127.0.0.1}:9094:9094", "127.0.0.1:9294:9292"]
    volumes: ["data-3:/var/lib/tidelog"]

volumes:
  data-1:
  data-2:
  data-3:
