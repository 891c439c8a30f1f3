"""Replaces the kubelets of three nodes, and the DNS server: it runs the Pods that the real scheduler has bound."""

import threading
import traceback

from control_plane import NAMESPACE
from pod_worker import PodWorker
from volumes import Provisioner

NODES = ["node-a", "node-b", "node-c"]
SLICES = f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices"


class Kubelet:
    def __init__(self, api, sandbox, images):
        """`images` has the binary of each image that can be pulled."""
        self.api, self.sandbox, self.images = api, sandbox, images
        self.volumes = Provisioner(api, sandbox.directory)
        # Every Pod that was ever started, by its uid and in the order of their starts.
        self.workers = {}
        self.threads, self.errors = [], []
        self.closing = threading.Event()

    def start(self):
        self.sandbox.create_hub()
        self.sandbox.publish("inside", "")
        self.volumes.register()
        for name in NODES:
            self.register_node(name)
        self.spawn(self.poll)

    def close(self):
        self.closing.set()
        # The first thread starts the others, so the list is complete once it has ended.
        for thread in self.threads:
            thread.join()

    def check(self):
        self.api.check()
        assert not self.errors, "\n".join(self.errors)

    def spawn(self, task):
        def guarded():
            try:
                task()
            except Exception:
                self.errors.append(traceback.format_exc())
                raise

        thread = threading.Thread(target=guarded)
        thread.start()
        self.threads.append(thread)

    def register_node(self, name):
        resources = {"cpu": "4", "memory": "16Gi", "pods": "10"}
        node = {
            "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
            "status": {
                "capacity": resources,
                "allocatable": resources,
                "conditions": [{"type": "Ready", "status": "True"}],
            },
        }
        self.api.request("POST", "/api/v1/nodes", node)

    def poll(self):
        while not self.closing.wait(1):
            self.volumes.reconcile()
            self.reconcile_pods()
            self.publish_names()

    def reconcile_pods(self):
        pods = {pod["metadata"]["uid"]: pod for pod in self.api.items("pods")}
        for uid, pod in pods.items():
            if uid not in self.workers and pod["spec"].get("nodeName"):
                # As in Kubernetes, a Pod that replaces another has a new address.
                worker = PodWorker(self, pod, number=len(self.workers))
                self.workers = self.workers | {uid: worker}
                self.spawn(worker.run)
        for uid, worker in self.workers.items():
            if uid not in pods or "deletionTimestamp" in pods[uid]["metadata"]:
                worker.deleted.set()

    def publish_names(self):
        """Without kube-proxy, the name of a Service resolves to its endpoints instead of its cluster IP."""
        lines = []
        for endpoint_slice in self.api.items(SLICES):
            service = endpoint_slice["metadata"]["labels"]["kubernetes.io/service-name"]
            domain = f"{service}.{NAMESPACE}.svc.cluster.local"
            for endpoint in endpoint_slice["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    host = endpoint.get("hostname")
                    name = f"{host}.{domain}" if host else domain
                    lines.append(f"{endpoint['addresses'][0]} {name}\n")
        self.sandbox.publish("inside", "".join(sorted(lines)))

    def worker(self, name):
        """The worker of the latest Pod with this name."""
        return [worker for worker in self.workers.values() if worker.name == name][-1]
