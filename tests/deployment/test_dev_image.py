"""The development image, with Testcontainers and alone. Runs under `with-podman`."""

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from commands import TOOLS, CommandError, run, until
from images import build

READY = "Transitioning from RECOVERY to RUNNING"
SOURCES = Path(__file__).with_name("testcontainers")
BUILT = TOOLS / "testcontainers"
# The modules for Node and Python read the tag as a version of Confluent's image.
TAGGED = "tidelog-dev:8.0.0"
# Ryuk and the startup checks need images from a registry.
TESTCONTAINERS = {
    "TESTCONTAINERS_RYUK_DISABLED": "true",
    "TESTCONTAINERS_CHECKS_DISABLE": "true",
    "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
    "TESTCONTAINERS_HOST_OVERRIDE": "127.0.0.1",
}


class DevelopmentImage(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        build("tidelog-dev", is_dev=True)
        run("podman", "tag", "tidelog-dev", f"docker.io/library/{TAGGED}")
        os.environ.update(TESTCONTAINERS)

    def check_module(self, *command: str | Path) -> None:
        """The program prints the address of the container that it has started, and ends with its input."""
        self.addCleanup(run, "podman", "rm", "--all", "--force", "--time=0")
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as program:
            address = program.stdout.readline().strip()
            self.assertTrue(address, "the module has not started the container")
            kcat = ["kcat", "-b", address, "-m60", "-Xbroker.address.family=v4"]
            # The module for Node returns as soon as it has copied its script.
            until("the broker responds", lambda: run(*kcat, "-L"))
            run(*kcat, "-Ptgreetings", stdin="hello\n")
            received = run(*kcat, "-Greaders", "-obeginning", "-qc1", "greetings")
            self.assertEqual(received, "hello\n")
            log = run("sh", "-c", "podman logs --latest 2>&1")
            self.assertNotRegex(log, "Permission denied|No such file|not found")
        self.assertEqual(program.returncode, 0)

    def test_the_module_for_go_starts_it(self) -> None:
        self.check_module(BUILT / "go", "tidelog-dev")

    def test_the_module_for_python_starts_it(self) -> None:
        program = [BUILT / "venv/bin/python3", SOURCES / "python/start.py"]
        self.check_module(*program, "tidelog-dev")
        self.check_module(*program, TAGGED, "--kraft")

    def test_the_module_for_node_starts_it(self) -> None:
        self.check_module("node", BUILT / "start.js", TAGGED)

    def test_the_commands_of_the_module_for_dotnet_start_it(self) -> None:
        self.check_module(sys.executable, SOURCES / "dotnet.py", "tidelog-dev")

    def test_an_external_zookeeper_is_refused(self) -> None:
        # Several such brokers would each form a cluster of their own.
        variable = "-eKAFKA_ZOOKEEPER_CONNECT=zookeeper:2181"
        with self.assertRaisesRegex(CommandError, "zookeeper.connect"):
            run("podman", "run", "--rm", variable, "tidelog-dev")

    def test_the_module_for_java_starts_it(self) -> None:
        output = run(
            *(
                "java",
                "-XX:TieredStopAtLevel=1",
                f"-Duser.home={tempfile.gettempdir()}",
            ),
            *("-cp", (TOOLS / "testcontainers.classpath").read_text()),
            SOURCES / "Containers.java",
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
