"""The life of one Pod: starts and restarts its container, probes it, reports its status and ends it on deletion."""

import base64
import os
import subprocess
import threading
import time

from chart import CommandError, container_environment, expand, run, volume_files
from control_plane import ApiError
from sandbox import address, create_volume, write_files

# The kubelet's first delay. It doubles the delay after each further exit, which would only prolong the tests.
RESTART_DELAY_SECONDS = 10


def now():
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


class PodWorker:
    def __init__(self, kubelet, pod, number):
        self.kubelet, self.api, self.sandbox = kubelet, kubelet.api, kubelet.sandbox
        self.metadata, self.spec, self.number = pod["metadata"], pod["spec"], number
        self.name = self.metadata["name"]
        (self.container,) = self.spec["containers"]
        self.log_path = self.sandbox.directory / f"{number}-{self.name}.log"
        self.log_path.touch()
        self.deleted = threading.Event()
        self.process = self.entry = self.environment = None
        self.is_ready = False
        # The exit statuses of the container: before the Pod was deleted, and because it was.
        self.crashes, self.final_status = [], None
        # The monotonic times at which the Pod first became ready, and at which its container was told to stop.
        self.ready_at = self.stopped_at = None

    def run(self):
        self.sandbox.connect(self.number)
        try:
            self.report("Pending", {"waiting": {"reason": "ContainerCreating"}})
            if self.container["image"] not in self.kubelet.images:
                self.report("Pending", {"waiting": {"reason": "ErrImagePull"}})
                self.wait(float("inf"))
            while self.wait(0):
                self.start_container()
                self.supervise()
                if self.process.poll() is not None:
                    self.crashes.append(self.process.returncode)
                    self.report("Running", {"waiting": {"reason": "CrashLoopBackOff"}})
                    self.wait(RESTART_DELAY_SECONDS)
            if not self.kubelet.closing.is_set():
                self.finish()
        finally:
            if self.process:
                self.process.kill()
                self.process.wait()

    def wait(self, seconds, condition=lambda: True):
        """Returns False as soon as the Pod must end or `condition` no longer holds."""
        deadline = time.monotonic() + seconds
        while not self.deleted.is_set() and not self.kubelet.closing.is_set():
            if not condition():
                break
            if time.monotonic() >= deadline:
                return True
            self.deleted.wait(0.25)
        return False

    def start_container(self):
        """Like the kubelet, reads Secrets and ConfigMaps again at every start."""
        secrets = {
            item["metadata"]["name"]: {
                key: base64.b64decode(value).decode()
                for key, value in item["data"].items()
            }
            for item in self.api.items("secrets?fieldSelector=type=Opaque")
        }
        config_maps = {
            item["metadata"]["name"]: item["data"]
            for item in self.api.items("configmaps")
        }
        self.entry = self.sandbox.entry_point(
            self.number,
            self.kubelet.images[self.container["image"]],
            self.mount_volumes(secrets, config_maps),
            self.spec["securityContext"],
        )
        self.environment = container_environment(
            self.container, self.metadata, secrets, config_maps
        ) | {"PATH": os.environ["PATH"]}
        # The chart's init containers differ from the broker's only in their arguments.
        for container in [*self.spec.get("initContainers", []), self.container]:
            arguments = [expand(word, self.environment) for word in container["args"]]
            with open(self.log_path, "a") as log:
                self.process = subprocess.Popen(
                    self.entry + arguments, env=self.environment, stdout=log, stderr=log
                )
            if container is not self.container and self.process.wait():
                break

    def mount_volumes(self, secrets, config_maps):
        group = self.spec["securityContext"]["fsGroup"]
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        claims = {}
        for mount in self.container["volumeMounts"]:
            volume, path = volumes[mount["name"]], mount["mountPath"]
            if claim := volume.get("persistentVolumeClaim"):
                claims[path] = self.kubelet.volumes.path(claim["claimName"])
                create_volume(claims[path], group)
            else:
                target = self.sandbox.root(self.number) / path[1:]
                files = volume_files(volume, secrets, config_maps)
                write_files(target, volume, files, group)
        return claims

    def supervise(self):
        """Probes the container until it exits or the Pod must end. The chart gives all probes the same period."""
        running = {"running": {"startedAt": now()}}
        self.report("Running", running)
        period = self.container["readinessProbe"]["periodSeconds"]
        failures = dict.fromkeys(["startupProbe", "livenessProbe", "readinessProbe"], 0)

        def has_failed(kind):
            failures[kind] = 0 if self.passes(kind) else failures[kind] + 1
            return failures[kind] >= self.container[kind]["failureThreshold"]

        vital = "startupProbe"
        while self.wait(period, lambda: self.process.poll() is None):
            if has_failed(vital):
                self.stop_container()
                return
            if vital == "startupProbe" and failures[vital]:
                continue
            vital = "livenessProbe"
            if has_failed("readinessProbe"):
                if self.is_ready:
                    self.report("Running", running)
            elif not failures["readinessProbe"] and not self.is_ready:
                self.ready_at = self.ready_at or time.monotonic()
                self.report("Running", running, is_ready=True)

    def passes(self, kind):
        try:
            self.probe(kind)
        except CommandError:
            return False
        return True

    def readiness(self):
        """The response of the readiness probe, whether or not it passes."""
        try:
            return self.probe()
        except CommandError as error:
            return str(error)

    def probe(self, kind="readinessProbe"):
        probe = self.container[kind]
        get = probe["httpGet"]
        ports = {
            port["name"]: port["containerPort"] for port in self.container["ports"]
        }
        return run(
            *["ip", "netns", "exec", self.sandbox.hub],
            *["curl", "-sS", "--fail-with-body", "--max-time", probe["timeoutSeconds"]],
            f"{get['scheme']}://{address(self.number)}:{ports[get['port']]}{get['path']}",
            env={"PATH": os.environ["PATH"]},
        )

    def stop_container(self):
        self.process.terminate()
        try:
            return self.process.wait(self.spec["terminationGracePeriodSeconds"])
        except subprocess.TimeoutExpired:
            self.process.kill()
            return self.process.wait()

    def finish(self):
        self.stopped_at = time.monotonic()
        if self.process and self.process.poll() is None:
            self.final_status = self.stop_container()
        self.sandbox.disconnect(self.number)
        status = 1 if self.final_status is None else abs(self.final_status)
        self.report(
            "Failed" if status else "Succeeded", {"terminated": {"exitCode": status}}
        )
        uid = {"uid": self.metadata["uid"]}
        self.change("DELETE", "", {"gracePeriodSeconds": 0, "preconditions": uid})

    def report(self, phase, state, is_ready=False):
        self.is_ready = is_ready
        ip = address(self.number)
        condition = {"status": str(is_ready), "lastTransitionTime": now()}
        container = {
            "name": self.container["name"],
            "image": self.container["image"],
            "ready": is_ready,
            "restartCount": len(self.crashes),
            "state": state,
        }
        status = {
            "phase": phase,
            "podIP": ip,
            "podIPs": [{"ip": ip}],
            "conditions": [
                condition | {"type": name} for name in ("ContainersReady", "Ready")
            ],
            "containerStatuses": [container],
        }
        patch = {"metadata": {"uid": self.metadata["uid"]}, "status": status}
        self.change("PATCH", "/status", patch)

    def change(self, method, subresource, body):
        try:
            self.api.request(method, f"pods/{self.name}{subresource}", body)
        except ApiError as error:
            # The Pod may be gone, or have a successor with another uid.
            if error.status not in (404, 409) and "metadata.uid" not in str(error):
                raise

    def tidelog(self, words):
        """Like `kubectl exec POD -- tidelog WORDS`, which needs a real kubelet."""
        return run(*self.entry, *words.split(), env=self.environment)

    def log(self):
        return self.log_path.read_text()
