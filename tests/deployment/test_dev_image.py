"""The development image, with Testcontainers and alone. Runs under `with-podman`."""

import tempfile
import unittest
from pathlib import Path

from commands import TOOLS, CommandError, run, until
from images import build

READY = "Transitioning from RECOVERY to RUNNING"


class DevelopmentImage(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        build("tidelog-dev", is_dev=True)

    def test_testcontainers_starts_it(self) -> None:
        # Ryuk and the startup checks need images from a registry.
        output = run(
            "env",
            "TESTCONTAINERS_RYUK_DISABLED=true",
            "TESTCONTAINERS_CHECKS_DISABLE=true",
            "TESTCONTAINERS_HOST_OVERRIDE=127.0.0.1",
            *(
                "java",
                "-XX:TieredStopAtLevel=1",
                f"-Duser.home={tempfile.gettempdir()}",
            ),
            *("-cp", (TOOLS / "testcontainers.classpath").read_text()),
            Path(__file__).with_name("testcontainers") / "Containers.java",
        )
        self.assertEqual(
            output.splitlines(),
            [
                "apache: 1 partitions, received hello",
                "confluent: 1 partitions, received hello",
                "customized: 4 partitions, received hello",
                "neighbour: received hello",
            ],
        )

    def test_it_translates_variables_and_stops_cleanly(self) -> None:
        run(
            *("podman", "run", "--detach", "--name=dev", "--publish=9092:9092"),
            *("--env=KAFKA_HEAP_OPTS=-Xmx1g", "--env=KAFKA_A_B__C___D-E=x_Y=$z *"),
            *("--env=KAFKA_PORT=tcp://192.0.2.1:9092", "--env=KAFKA_SERVICE_PORT=9092"),
            "tidelog-dev",
        )
        self.addCleanup(run, "podman", "rm", "--force", "dev")
        until("the broker is ready", lambda: READY in run("podman", "logs", "dev"))
        properties = run("podman", "exec", "dev", "cat", "/tmp/server.properties")
        self.assertEqual(properties, "a.b_c-d-e=x_Y=$z *\n")
        run("kcat", "-b127.0.0.1:9092", "-m60", "-Ptgreetings", stdin="hello\n")
        run("podman", "healthcheck", "run", "dev")
        run("podman", "stop", "--time=120", "dev")
        self.assertEqual(run("podman", "wait", "dev"), "0\n")

    def test_an_invalid_setting_ends_the_container(self) -> None:
        with self.assertRaisesRegex(CommandError, "num.partitions = many") as caught:
            run("podman", "run", "--rm", "-eKAFKA_NUM_PARTITIONS=many", "tidelog-dev")
        self.assertNotIn(READY, str(caught.exception))
