"""Microsoft's SDK for JavaScript: the administration API, rule actions and WebSocket."""

from service_bus import cluster, drive

with cluster() as brokers:
    drive(brokers, "node", "main.js")
