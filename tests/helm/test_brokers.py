"""Real brokers, started from the rendered command lines, variables and files. Needs root."""

import json
import signal
import tempfile
import unittest
from pathlib import Path

from chart import (
    CHART,
    PASSWORD,
    SERVICE,
    CommandError,
    Release,
    example,
    make_secrets,
    released_chart,
)
from pods import Pods, until

SMALL = {"settings": {"journal.file.bytes": "1048576"}}
TLS = ["-Xsecurity.protocol=ssl", "-Xssl.ca.location=ca.pem"]
LOGIN = [
    *TLS,
    "-Xsecurity.protocol=sasl_ssl",
    "-Xsasl.mechanism=SCRAM-SHA-512",
    "-Xsasl.username=admin",
    f"-Xsasl.password={PASSWORD}",
]

# SIGTERM also stops the brokers and removes the namespaces.
signal.signal(signal.SIGTERM, signal.default_int_handler)


class Brokers(unittest.TestCase):
    def run(self, result=None):
        # unittest skips its own cleanups after an interrupt.
        with tempfile.TemporaryDirectory(prefix="tidelog-helm-") as directory:
            self.directory = Path(directory)
            self.pods = Pods(self.directory, make_secrets(self.directory))
            self.side, self.options, self.written = "inside", ["-b", SERVICE], []
            try:
                return super().run(result)
            finally:
                self.pods.close()

    def kcat(self, *words, input=""):
        return self.pods.client(
            "kcat", "-m30", *self.options, *words, side=self.side, input=input
        )

    def write(self):
        lines = [str(len(self.written) + n) for n in range(100)]
        self.kcat(
            "-P",
            "-torders",
            "-K:",
            "-Xenable.idempotence=true",
            input="".join(f"{n}:{n}\n" for n in lines),
        )
        self.written += lines

    def check_records(self):
        self.assertCountEqual(self.kcat("-C", "-torders", "-eq").split(), self.written)

    def has_replicas(self, n):
        (topic,) = json.loads(self.kcat("-LJ", "-torders"))["topics"]
        return any({"id": n} in partition["isrs"] for partition in topic["partitions"])

    def certificate(self, port):
        return self.pods.client("openssl", "s_client", "-connect", f"{SERVICE}:{port}")

    def test_pods_with_only_ipv6_and_the_ids_of_openshift(self) -> None:
        self.pods.is_ipv6 = True
        release = Release(SMALL | {"bindAddress": "::", "openShift": True})
        assigned = {"runAsUser": 1000660000, "runAsGroup": 0, "fsGroup": 1000660000}
        release.template["spec"]["securityContext"] |= assigned
        self.pods.apply(release)
        self.write()
        self.check_records()
        self.pods.tidelog("cluster status --wait 120")

    def test_every_variable_of_the_examples_is_a_valid_setting(self):
        cases = [example(path.stem) for path in CHART.glob("examples/*.yaml")]
        cases += [
            {
                "auth": {"secretName": "tidelog-admin"},
                "tls": {"peers": "off"},
                "frontEnds": ["amqp", "mqtt", "stomp"],
            },
            {
                "replicas": 1,
                "external": {
                    "addresses": ["a:30000"],
                    "type": "NodePort",
                    "allowInsecure": True,
                },
            },
            {
                "tieredStorage": {
                    "url": "s3://b/p",
                    "roleArn": "arn:aws:iam::0:role/r",
                    "endpoint": "http://127.0.0.1:1",
                }
            },
        ]
        for values in cases:
            with self.subTest(values):
                self.pods.load(Release(values))
                options = " ".join(self.pods.prepare(0)[1:])
                shown = self.pods.tidelog(f"config show --output json {options}")
                used = {
                    json.loads(line)["source"].removeprefix("environment ")
                    for line in shown.splitlines()
                }
                given = {
                    name
                    for name in self.pods.entries[0][1]
                    if name.startswith("TIDELOG_")
                }
                self.assertLessEqual(
                    given - used, {"TIDELOG_LOG", "TIDELOG_PROFILE", "TIDELOG_PROFILES"}
                )

    def test_a_secure_cluster_grows_restarts_and_shrinks(self):
        pods, values = self.pods, example("secure") | example("external") | SMALL
        self.side, self.options = (
            "outside",
            ["-b", ",".join(values["external"]["addresses"][:3]), *LOGIN],
        )
        pods.apply(Release(values))
        pods.tidelog("topic create orders")
        self.write()
        self.assertIn("zone-2", pods.tidelog("broker list"))
        with self.assertRaisesRegex(CommandError, "(?i)authentication"):
            self.kcat("-L", "-m10", "-Xsasl.password=wrong")
        self.check_front_ends()
        self.check_metrics()

        self.assertEqual(pods.apply(Release(values | {"replicas": 4})), [])
        until("broker 3 has replicas", lambda: self.has_replicas(3))

        pods.secrets = make_secrets(self.directory)
        values["tls"]["combined"] = True
        self.assertEqual(
            pods.apply(Release(values | {"replicas": 4}), self.write), [3, 2, 1, 0]
        )
        self.check_records()
        self.check_renewal()

        pods.tidelog("broker decommission 3")
        self.assertFalse(self.has_replicas(3))
        self.assertEqual(pods.apply(Release(values | {"decommissioned": [3]})), [])
        # The smaller cluster still survives the loss of a broker.
        pods.stop(1)
        pods.tidelog("topic create later")
        self.write()

        pods.apply(Release(values | {"replicas": 4}))
        pods.tidelog("broker decommission 3 --cancel")
        pods.tidelog("broker alter all --config balance.enable=true")
        until("broker 3 has replicas again", lambda: self.has_replicas(3))
        self.check_records()

    def check_front_ends(self):
        pods = self.pods
        ports = {
            port["name"]: port["port"] for port in pods.release.spec("Service")["ports"]
        }
        self.assertEqual(len(ports), 11)
        for port in ports.values():
            self.assertIn(
                pods.secrets["tidelog-tls"]["tls.crt"], self.certificate(port)
            )
        for port, path, expected in [
            ("http", "topics", "orders"),
            ("http", "schemas/types", "AVRO"),
            ("amqp-management", "api/whoami", "admin"),
        ]:
            self.assertIn(
                expected,
                pods.curl(
                    "-u", f"admin:{PASSWORD}", f"https://{SERVICE}:{ports[port]}/{path}"
                ),
            )

    def check_metrics(self):
        pods = self.pods
        (scrape,) = pods.release.spec("ServiceMonitor")["endpoints"]
        url = f"{scrape['scheme']}://{scrape['tlsConfig']['serverName']}:{pods.release.ports[scrape['port']]}{scrape['path']}"
        login = {
            field: pods.secrets[at["name"]][at["key"]]
            for field, at in scrape["basicAuth"].items()
        }
        self.assertIn(
            "tidelog_ready 1",
            pods.curl("-u", "{username}:{password}".format(**login), url),
        )
        with self.assertRaisesRegex(CommandError, "error: 401"):
            pods.curl(url)

    def check_renewal(self):
        self.pods.secrets = make_secrets(self.directory)
        for n in self.pods.processes:
            self.pods.mount_volumes(n)
        renewed = self.pods.secrets["tidelog-tls"]["tls.crt"]
        until(
            "the new certificate is served", lambda: renewed in self.certificate(9092)
        )

    def test_a_cluster_of_the_released_chart_is_upgraded_and_secured(self):
        pods = self.pods
        pods.apply(Release(SMALL, released_chart(self.directory)))
        pods.tidelog("topic create orders")
        self.assertEqual(pods.apply(Release(SMALL), self.write), [2, 1, 0])
        for step in ("accept", "connect", "require"):
            security = {
                "tls": {"secretName": "tidelog-tls", "peers": step},
                "auth": {"secretName": "tidelog-admin"},
            }
            pods.apply(Release(SMALL | security))
        self.options += LOGIN
        self.check_records()
        # A broker that cannot catch up holds the rolling update, and is not killed for it.
        for n in range(3):
            pods.stop(n)
        pods.start(0)
        until("the broker is alive", lambda: pods.probe(0, "livenessProbe"))
        with self.assertRaisesRegex(CommandError, "error: 503"):
            pods.probe(0)

    def test_tiered_storage_named_racks_and_rest_without_logins(self):
        pods = self.pods
        values = {
            "racks": {"names": ["left", "middle", "right"]},
            "frontEnds": ["rest"],
            "tieredStorage": {"url": "file:///remote"},
            "topics": {
                "orders": {
                    "partitions": 1,
                    "settings": {
                        "remote.storage.enable": True,
                        "remote.replication.enable": True,
                        "leader.racks": "right,left",
                        "segment.ms": 100,
                        "retention.ms": 604800000,
                    },
                }
            },
            "extraVolumes": [
                {"name": "remote", "persistentVolumeClaim": {"claimName": "shared"}}
            ],
            "extraVolumeMounts": [{"name": "remote", "mountPath": "/remote"}],
        }
        pods.apply(Release(SMALL | values))
        self.assertRegex(pods.tidelog("broker list"), "(?s)left.*middle.*right")
        job = Release(SMALL | values).objects["Job", "tidelog-topics"]["spec"][
            "template"
        ]["spec"]
        # An upgrade runs the Job again.
        for container in (job["initContainers"] + job["containers"]) * 2:
            variables = {each["name"]: each["value"] for each in container["env"]}
            pods.tidelog(
                " ".join([*container["args"], "-b", variables["TIDELOG_BOOTSTRAP"]])
            )
        self.assertIn("right,left", pods.tidelog("topic describe orders"))

        def is_uploaded():
            self.write()
            return any(
                path.suffix == ".seg" for path in self.directory.glob("shared/*/**/*")
            )

        until("a segment is uploaded", is_uploaded)
        self.check_records()
        self.assertIn("orders", pods.curl(f"http://{SERVICE}:9292/topics"))
