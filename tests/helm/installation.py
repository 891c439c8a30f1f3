"""The base of the tests on a real control plane. Each test has a control plane of its own. Needs root."""

import contextlib
import json
import os
import signal
import sys
import tempfile
import time
import unittest
from pathlib import Path

from chart import BINARY, CHART, PASSWORD, SERVICE, make_secrets
from control_plane import NAMESPACE, ControlPlane
from kubelet import Kubelet
from load import PARTITIONS, TOPIC, Load
from pods import until
from sandbox import Sandbox

STATEFUL_SET = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/tidelog"
SMALL = {"settings": {"journal.file.bytes": "1048576"}}
SECURE = {"tls": {"secretName": "tidelog-tls"}, "auth": {"secretName": "tidelog-admin"}}
SECURE_CLIENT = {
    "security.protocol": "sasl_ssl",
    "ssl.ca.location": "ca.pem",
    "sasl.mechanism": "SCRAM-SHA-512",
    "sasl.username": "admin",
    "sasl.password": PASSWORD,
}

# SIGTERM also stops the processes and removes the namespaces.
signal.signal(signal.SIGTERM, signal.default_int_handler)


class Installation(unittest.TestCase):
    def run(self, result=None):
        # unittest skips its own cleanups after an interrupt.
        with contextlib.ExitStack() as self.stack:
            if os.environ.get("TIDELOG_TEST_KEEP"):
                directory = tempfile.mkdtemp(prefix="tidelog-helm-")
            else:
                temporary = tempfile.TemporaryDirectory(prefix="tidelog-helm-")
                directory = self.stack.enter_context(temporary)
            self.directory = Path(directory)
            return super().run(result)

    def setUp(self):
        self.began = time.monotonic()
        self.sandbox = self.own(Sandbox(self.directory))
        self.api = self.own(ControlPlane(self.directory))
        self.kubectl = self.api.kubectl
        self.api.start()
        policy = "pod-security.kubernetes.io/{}=restricted"
        labels = [policy.format(mode) for mode in ("enforce", "warn")]
        self.kubectl("label", "namespace", NAMESPACE, *labels)
        images = {"tidelog:0.1.0": BINARY}
        self.kubelet = self.own(Kubelet(self.api, self.sandbox, images))
        self.kubelet.start()

    def own(self, resource):
        return self.stack.enter_context(contextlib.closing(resource))

    def note(self, text):
        print(
            f"\n{time.monotonic() - self.began:6.0f} s  {text}",
            end=" ",
            file=sys.stderr,
        )

    def until(self, what, condition):
        def checked():
            self.kubelet.check()
            return condition()

        try:
            result = until(what, checked)
        except AssertionError as error:
            error.add_note(self.kubectl("get", "pods,pvc", "--output=wide"))
            for name in sorted({w.name for w in self.kubelet.workers.values()}):
                worker = self.kubelet.worker(name)
                error.add_note(f"{name}: {worker.readiness()}{worker.log()[-2000:]}")
            raise
        self.note(what)
        return result

    def create_secrets(self):
        for name, data in make_secrets(self.directory).items():
            secret = {"metadata": {"name": name}, "stringData": data}
            self.api.request("POST", "secrets", secret)

    def install(self, values=None, chart=CHART):
        values = SMALL | (values or {})
        self.has_form_job = chart == CHART
        return self.api.helm("install", "tidelog", chart, values=values)

    def upgrade(self, *assignments):
        # With --reuse-values, only --set-json can empty a list.
        options = [
            f"--set-json={text}" if text.endswith("[]") else f"--set={text}"
            for text in assignments
        ]
        # This control plane runs no Jobs.
        options.append("--no-hooks")
        self.has_form_job = False
        return self.api.helm("upgrade", "tidelog", CHART, "--reuse-values", *options)

    def pod(self, n):
        return self.kubelet.worker(f"tidelog-{n}")

    def tidelog(self, words, n=1):
        return self.pod(n).tidelog(words)

    def status(self):
        return json.loads(self.tidelog("cluster status --json"))

    def delete_pod(self, n):
        old = self.pod(n)
        self.kubectl("delete", "pod", f"tidelog-{n}")
        self.until(f"pod {n} is replaced", lambda: self.pod(n) is not old)

    def replace_volume(self, n):
        self.kubectl("delete", "pvc", f"data-tidelog-{n}", "--wait=false")
        self.delete_pod(n)

    def wait_for_image(self, n, image):
        self.until(
            f"pod {n} has the image {image}",
            lambda: self.pod(n).container["image"] == image,
        )

    def wait_ready(self, replicas=3):
        if self.has_form_job:
            # This control plane runs no Jobs, so pod 0 runs the command of the chart's.
            self.until("the pods exist", lambda: len(self.kubelet.workers) >= replicas)
            self.until("pod 0 waits", lambda: "cluster form" in self.pod(0).readiness())
            self.until("the cluster forms", lambda: self.tidelog("cluster form", 0))
            self.has_form_job = False
        """Waits until the StatefulSet has this many Pods, which are all current and ready."""

        def is_complete():
            found = self.api.get(STATEFUL_SET)
            status = found["status"]
            counts = ("replicas", "readyReplicas", "updatedReplicas")
            workers = [w for w in self.kubelet.workers.values() if not w.stopped_at]
            return (
                status.get("observedGeneration") == found["metadata"]["generation"]
                and all(status.get(count) == replicas for count in counts)
                and [worker.is_ready for worker in workers] == [True] * replicas
            )

        self.until(f"{replicas} pods are ready", is_complete)
        self.kubectl("rollout", "status", "statefulset/tidelog")

    def wait_replicated(self):
        def is_settled():
            status = self.status()
            kinds = ("without_leader", "under_replicated", "moving")
            return not any(status[f"partitions_{kind}"] for kind in kinds)

        self.until("all replicas are in sync", is_settled)

    def start_load(self, settings=None):
        self.tidelog(f"topic create {TOPIC} -p {PARTITIONS}")
        self.until(
            "the Service has endpoints",
            lambda: SERVICE in (self.directory / "inside").read_text(),
        )
        settings = {"bootstrap.servers": SERVICE} | (settings or {})
        self.load = self.own(Load(self.sandbox, settings))
        self.wait_for_writes()

    def wait_for_writes(self):
        since = len(self.load.acknowledged())
        self.until(
            "every partition accepts records",
            lambda: self.load.has_written_everywhere(since),
        )

    def verify(self, crashed=()):
        """No acknowledged record is lost, and only the Pods in `crashed` exited on their own or uncleanly."""
        self.wait_for_writes()
        self.note(f"all {self.load.verify()} acknowledged records were read")
        self.kubelet.check()
        for worker in self.kubelet.workers.values():
            if worker not in crashed:
                self.assertFalse(worker.crashes, worker.log()[-3000:])
                self.assertFalse(worker.final_status, worker.log()[-3000:])
