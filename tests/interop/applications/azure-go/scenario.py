"""Microsoft's SDKs for Go: Service Bus with its administration client, and Event Hubs."""

from service_bus import cluster, drive

with cluster() as brokers:
    drive(brokers, "./program")
