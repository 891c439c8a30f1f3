"""Clusters whose brokers have a model of a cloud volume each."""

import contextlib
import dataclasses
import shutil
import sys
import tempfile
import urllib.request
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from . import builds, clusters, load, processes, volume

HTTP_TIMEOUT_SECONDS = 10


class OnVolumes(clusters.Cluster):
    """Each broker keeps its files in a directory `data` of its volumes."""

    name: str

    def __init__(self, options: Namespace, nodes: int) -> None:
        super().__init__(options, nodes)
        self.data_volumes: dict[int, volume.Volume] = {}
        self.journal_volumes: dict[int, volume.Volume] = {}

    @property
    def volumes(self) -> list[volume.Volume]:
        return [*self.data_volumes.values(), *self.journal_volumes.values()]

    def data_dir(self, broker: int) -> Path:
        return self.data_volumes[broker].directory / "data"

    def create(self, topic: str, partitions: int, config: str = "") -> None:
        load.run(
            "create",
            self.bootstrap,
            topic=topic,
            partitions=partitions,
            rf=self.nodes,
            config=config,
        )

    @contextlib.contextmanager
    def unlimited(self) -> Iterator[None]:
        for each in self.volumes:
            each.limit(False)
        yield
        volume.sync(self.volumes)
        for each in self.volumes:
            each.limit(True)


class Kafka(OnVolumes, clusters.Kafka):
    def settings(self, broker: int) -> dict[str, Any]:
        return super().settings(broker) | {"log.dirs": self.data_dir(broker)}


class Tidelog(OnVolumes):
    def __init__(
        self, options: Namespace, variant: builds.Variant, nodes: int = 3
    ) -> None:
        self.name = self.title = variant.name
        super().__init__(options, nodes)
        self.variant = variant
        # These override the settings of the command line, from a broker's next start on.
        self.overrides: dict[str, object] = {}

    def journal_dir(self, broker: int) -> Path:
        return self.journal_volumes[broker].directory / "data"

    def command(self, broker: int) -> list[Any]:
        settings: dict[str, object] = {
            "data.dir": self.data_dir(broker),
            "default.replication.factor": self.nodes,
        }
        if self.journal_volumes:
            settings["journal.dir"] = self.journal_dir(broker)
        for pair in self.options.tidelog_set + self.variant.settings:
            name, _, value = pair.partition("=")
            settings[name] = value
        words = clusters.tidelog_command(
            self.variant.program,
            broker,
            self.folder,
            self.port(1),
            settings | self.overrides,
            self.nodes,
        )
        return ["env", *self.variant.environment, *words]

    def wait(self) -> None:
        volume.await_condition(
            "the brokers to be ready",
            lambda: all(self.is_ready(broker) for broker in self.brokers()),
            seconds=clusters.START_SECONDS,
        )
        super().wait()

    def get(self, broker: int, path: str) -> str:
        url = f"http://127.0.0.1:{self.port(broker) + clusters.HTTP_PORT}{path}"
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(url, timeout=HTTP_TIMEOUT_SECONDS) as response:
            return response.read().decode()

    def is_ready(self, broker: int) -> bool:
        if self.processes[broker - 1].poll() is not None:
            log = (self.folder / f"{broker}.log").read_text().splitlines()
            sys.exit(f"broker {broker} has exited: {' '.join(log[-3:])}")
        try:
            self.get(broker, "/readyz")
        except OSError:
            return False
        return True

    def metric(self, name: str) -> float:
        """The sum over all brokers."""
        return sum(
            float(line.split()[-1])
            for broker in self.brokers()
            for line in self.get(broker, "/metrics").splitlines()
            if line.startswith((f"{name} ", f"{name}{{"))
        )

    def administer(self, *words: str) -> None:
        volume.run(self.variant.program, *words, "--bootstrap", self.bootstrap)

    def restart(self) -> None:
        """A clean stop takes a checkpoint of every partition."""
        processes.stop(self.processes)
        with volume.uninterrupted():
            self.exec()
        self.wait()

    def erase(self, broker: int) -> None:
        """Stops a broker, and empties its volumes."""
        processes.stop([self.processes[broker - 1]])
        shutil.rmtree(self.data_dir(broker))
        if self.journal_volumes:
            shutil.rmtree(self.journal_dir(broker))


@contextlib.contextmanager
def running(
    cluster: OnVolumes, model: volume.Model, has_journal_volumes: bool = False
) -> Iterator[None]:
    """Starts the brokers on new volumes. Their logs are kept only after a failure."""
    for broker in cluster.brokers():
        for offset in (0, clusters.PEER_PORT, clusters.HTTP_PORT):
            if processes.listens(port := cluster.port(broker) + offset):
                sys.exit(f"port {port} is taken; choose others with --base-port")
    work = cluster.options.work
    work.mkdir(parents=True, exist_ok=True)
    cluster.folder = Path(tempfile.mkdtemp(prefix=f"{cluster.name}-", dir=work))
    try:
        with contextlib.ExitStack() as undo:

            def mount(name: str) -> volume.Volume:
                return undo.enter_context(volume.mounted(cluster.folder / name, model))

            for broker in cluster.brokers():
                cluster.data_volumes[broker] = mount(str(broker))
                if has_journal_volumes:
                    cluster.journal_volumes[broker] = mount(f"{broker}-journal")
            undo.callback(end, cluster)
            cluster.prepare()
            with volume.uninterrupted():
                cluster.exec()
            cluster.wait()
            yield
    except BaseException:
        print(f"the brokers' logs are in {cluster.folder}", file=sys.stderr)
        raise
    shutil.rmtree(cluster.folder)


def end(cluster: OnVolumes) -> None:
    with volume.uninterrupted():
        for each in cluster.volumes:
            each.limit(False)
        cluster.kill()


def variant(text: str) -> builds.Variant:
    """A `--variant` may also be just a file, whose name then names it."""
    return builds.parse(text if "=" in text else f"{Path(text).name}={text}")


def with_settings(base: builds.Variant, *settings: str) -> builds.Variant:
    """`settings` apply unless the variant has its own."""
    return dataclasses.replace(base, settings=[*settings, *base.settings])
