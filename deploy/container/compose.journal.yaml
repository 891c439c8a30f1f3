# Gives the journal of each broker in compose.yaml a volume of its own:
#   docker compose -f deploy/container/compose.yaml -f deploy/container/compose.journal.yaml up --build --detach
# For a broker that has run without it, use the same two files to `stop broker-1`, and to
# `run --rm broker-1 journal move`. The volumes help only on other disks than the data: see `driver_opts`.
x-settings: &settings
  TIDELOG_JOURNAL_DIR: "/var/lib/tidelog-journal"

services:
  broker-1:
    environment: *settings
    volumes: ["journal-1:/var/lib/tidelog-journal"]
  broker-2:
    environment: *settings
    volumes: ["journal-2:/var/lib/tidelog-journal"]
  broker-3:
    environment: *settings
    volumes: ["journal-3:/var/lib/tidelog-journal"]

volumes:
  journal-1:
  journal-2:
  journal-3:
