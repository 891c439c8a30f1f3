"""A distributed worker of Kafka Connect, from `connect-runtime` in the application's pom.xml."""

import json
import sys
import urllib.error
import urllib.request

from harness import TIMEOUT_SECONDS, Process, free_port, java, until
from kafka_clusters import Cluster, write_properties


class Worker(Process):
    """It connects as the user `connect`."""

    def __init__(self, cluster: Cluster, own_settings: dict[str, object]) -> None:
        self.url = f"http://127.0.0.1:{free_port()}"
        settings = own_settings | {
            "group.id": "connect-workers",
            "listeners": self.url,
            "rest.advertised.host.name": "127.0.0.1",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            "plugin.discovery": "service_load",
            "scheduled.rebalance.max.delay.ms": 0,
        }
        for kind in ("config", "offset", "status"):
            settings[f"{kind}.storage.topic"] = f"connect-{kind}"
            settings[f"{kind}.storage.replication.factor"] = len(cluster.brokers)
        for prefix in ("", "producer.", "consumer.", "admin."):
            settings |= {
                prefix + name: value
                for name, value in cluster.java_settings("connect").items()
            }
        path = write_properties(cluster.directory / "worker.properties", settings)
        super().__init__(*java("org.apache.kafka.connect.cli.ConnectDistributed"), path)

    def put_connector(self, name: str, settings: dict[str, object]) -> None:
        request = urllib.request.Request(
            f"{self.url}/connectors/{name}/config",
            json.dumps(settings).encode(),
            {"Content-Type": "application/json"},
            method="PUT",
        )
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

        def is_accepted() -> bool:
            if self.child.poll() is not None:
                raise EOFError("the worker has ended")
            try:
                opener.open(request, timeout=TIMEOUT_SECONDS).close()
            except urllib.error.HTTPError as error:
                # The worker is starting or rebalancing.
                if error.code not in (404, 409, 503):
                    print(error.read().decode(), file=sys.stderr)
                    raise
            except urllib.error.URLError:
                pass
            else:
                return True
            return False

        until(f"the worker accepts the connector {name}", is_accepted)
