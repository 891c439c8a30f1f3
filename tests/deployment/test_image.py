"""The image, alone and with the Compose files. Runs under `with-podman` and `tests/with-s3`.

The object store is behind a TLS proxy, whose CA is only in the image's trust store.
"""

import json
import os
import resource
import subprocess
import tempfile
import unittest
from pathlib import Path

from commands import BINARY, CommandError, parse_metrics, run, until
from images import CONTAINER, TRUST_STORE, build, wait_ready

# An address of the test's own network namespace, which containers reach through their gateway.
STORE_HOST = "192.0.2.1"
STORE = {
    "TIDELOG_REMOTE_LOG_STORAGE_SYSTEM_ENABLE": "true",
    "TIDELOG_REMOTE_STORAGE_URL": "s3://logs/compose",
    "TIDELOG_REMOTE_STORAGE_ENDPOINT": f"https://{STORE_HOST}",
    "TIDELOG_REMOTE_STORAGE_CREDENTIALS": "static",
    "TIDELOG_REMOTE_STORAGE_ACCESS_KEY_ID": "TESTKEYID",
    "TIDELOG_REMOTE_STORAGE_SECRET_ACCESS_KEY": "test-secret",
    "TIDELOG_REMOTE_LOG_MANAGER_TASK_INTERVAL_MS": "1000",
    "TIDELOG_LOG_RETENTION_CHECK_INTERVAL_MS": "1000",
}
BROKERS = ["broker-1", "broker-2", "broker-3"]
PUBLISHED = "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094"


def inspect(container: str, field: str) -> str:
    return run("podman", "inspect", "--format", "{{" + field + "}}", container).strip()


def metric_sum(name: str) -> float:
    urls = (f"http://127.0.0.1:{port}/metrics" for port in (9292, 9293, 9294))
    pages = (run("curl", "-fsS", "--noproxy", "*", url) for url in urls)
    return sum(parse_metrics(page)[name] for page in pages)


class Image(unittest.TestCase):
    directory: Path

    @classmethod
    def setUpClass(cls) -> None:
        cls.directory = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        run(BINARY, "cert", "ca", "--dir", cls.directory)
        run(BINARY, "cert", "broker", STORE_HOST, "--dir", cls.directory)
        bundle = cls.directory / "bundle"
        bundle.write_text(run("cat", TRUST_STORE, cls.directory / "ca.pem"))
        build("tidelog", bundle=bundle)

    def setUp(self) -> None:
        self.files = [CONTAINER / "compose.yaml"]
        self.written: list[str] = []

    def compose(self, *words: str, stdin: str = "") -> str:
        files = (f"--file={file}" for file in self.files)
        return run("docker-compose", "--project-name=test", *files, *words, stdin=stdin)

    def inside(self, words: str, stdin: str = "") -> str:
        """Runs the command line in the first broker's container."""
        command = ["tidelog", *words.split(), "--bootstrap=127.0.0.1:9092"]
        return run("podman", "exec", "-i", "test-broker-1-1", *command, stdin=stdin)

    def up(self) -> None:
        self.compose("up", "--detach", "--no-build")
        for broker in BROKERS:
            wait_ready(f"test-{broker}-1")

    def start_cluster(self, environment: dict[str, str]) -> None:
        # A container cannot have higher limits than the machine allows.
        files = min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], 1 << 20)
        limits = {"nofile": files, "nproc": 4096}
        changes = {"environment": environment, "ulimits": limits}
        override = self.directory / "override.json"
        override.write_text(json.dumps({"services": dict.fromkeys(BROKERS, changes)}))
        self.files.append(override)
        self.addCleanup(self.compose, "down", "--volumes", "--timeout=0")
        self.up()

    def new_records(self) -> str:
        numbers = [str(len(self.written) + n) for n in range(60)]
        self.written += numbers
        return "".join(f"{number}:{number}\n" for number in numbers)

    def write_and_read_all(self) -> None:
        """Uses the cluster from the host, from a broker's container, and from another container."""
        kcat = ["kcat", "-b", PUBLISHED, "-m60", "-torders"]
        run(*kcat, "-PK:", "-Xenable.idempotence=true", stdin=self.new_records())
        self.inside("produce orders -K:", self.new_records())
        self.assertCountEqual(run(*kcat, "-Ceq").split(), self.written)
        neighbour = ["podman", "run", "--rm", "--network=test_default", "tidelog"]
        records = run(*neighbour, "consume", "orders", "--bootstrap=broker-3:9092")
        self.assertCountEqual(records.split(), self.written)

    def serve_store_over_https(self) -> None:
        run("ip", "address", "add", STORE_HOST, "dev", "lo")
        certificate = self.directory / f"{STORE_HOST}.pem"
        front = f"OPENSSL-LISTEN:443,bind={STORE_HOST},fork,verify=0,cert={certificate}"
        back = f"TCP:127.0.0.1:{os.environ['TIDELOG_TEST_S3_PORT']}"
        proxy = self.enterContext(subprocess.Popen(["socat", front, back]))
        self.addCleanup(proxy.kill)

    def test_the_cluster_survives_a_kill_and_a_journal_move(self) -> None:
        self.start_cluster({})
        self.write_and_read_all()
        self.compose("kill", "broker-2")
        self.write_and_read_all()
        self.assertEqual(inspect("test-broker-2-1", ".State.ExitCode"), "137")
        self.up()
        self.inside("cluster status --replicated --wait=300")

        self.files.append(CONTAINER / "compose.journal.yaml")
        self.compose("stop")
        for broker in BROKERS:
            self.assertEqual(inspect(f"test-{broker}-1", ".State.ExitCode"), "0")
            self.compose("run", "--rm", broker, "journal", "move")
        self.up()
        self.write_and_read_all()
        volume = Path(inspect("test_journal-1", ".Mountpoint"))
        self.assertTrue(list(volume.glob("journal/*.journal")))

    def test_the_images_trust_store_verifies_an_object_store(self) -> None:
        self.serve_store_over_https()
        self.start_cluster(STORE)
        self.inside(
            "topic create orders -p1 -cremote.storage.enable=true -clocal.retention.ms=1s"
        )
        self.inside("produce orders -K:", self.new_records())
        until("a segment is uploaded", lambda: metric_sum("tidelog_remote_bytes"))
        until("it is dropped", lambda: not metric_sum("tidelog_remote_local_bytes"))
        self.assertEqual(self.inside("consume orders").split(), self.written)
        self.assertGreater(metric_sum("tidelog_remote_downloads_total"), 0)

    def test_one_service_builds_and_all_return_with_the_engine(self) -> None:
        services = json.loads(self.compose("config", "--format=json"))["services"]
        self.assertEqual(sum("build" in it for it in services.values()), 1)
        self.assertEqual(
            {it["restart"] for it in services.values()}, {"unless-stopped"}
        )

    def test_any_user_in_group_0_runs_a_broker(self) -> None:
        # Podman would give a new volume to the container's user.
        run(
            *("podman", "run", "--detach", "--name=alone", "--publish=9092:9092"),
            *("--user=1000660000:0", "--image-volume=ignore", "--cap-drop=all"),
            *("--env=TIDELOG_JOURNAL_DIR=/var/lib/tidelog-journal", "tidelog"),
        )
        self.addCleanup(run, "podman", "rm", "--force", "alone")
        wait_ready("alone")
        run("podman", "healthcheck", "run", "alone")
        kcat = ["kcat", "-b127.0.0.1:9092", "-m60", "-tgreetings"]
        run(*kcat, "-P", stdin="hello\n")
        self.assertEqual(run(*kcat, "-Ceq"), "hello\n")

    def test_collect_refuses_files_that_give_a_broken_image(self) -> None:
        new = self.directory / "new"
        for words, message in [
            (("--ca-bundle", os.devnull, BINARY, new), "has no certificate"),
            ((TRUST_STORE, new), "is not a program for Linux"),
            ((BINARY, self.directory), "exists: remove it"),
        ]:
            with self.assertRaisesRegex(CommandError, message):
                run(CONTAINER / "collect", *words)
        self.assertFalse(new.exists())
