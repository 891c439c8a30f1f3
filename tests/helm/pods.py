"""Runs a rendered StatefulSet without a control plane."""

import os
import subprocess
import sys
from functools import partial
from pathlib import Path

from chart import BINARY, CommandError, container_environment, expand, run
from sandbox import Sandbox, create_volume, write_files

sys.path.append(str(Path(__file__).resolve().parents[1]))
from launcher import waiting

HOSTNAME = "external-dns.alpha.kubernetes.io/hostname"


until = partial(
    waiting.until,
    seconds=180,
    interval=0.5,
    tolerate=(CommandError,),
    error=AssertionError,
)


class Pods(Sandbox):
    def __init__(self, directory, secrets):
        super().__init__(directory)
        self.secrets = secrets
        self.processes, self.templates, self.entries = {}, {}, {}
        self.release = None

    def close(self):
        for process in self.processes.values():
            process.kill()
            process.wait()
        super().close()

    def load(self, release):
        """Publishes the names of the Services. Outside clients resolve only those of the load balancers."""
        self.release = release
        hosts = {"inside": "", "outside": ""}
        for service in release.services:
            metadata, spec = service["metadata"], service["spec"]
            for n in release.selected(spec["selector"]):
                if n not in self.processes and not spec.get("publishNotReadyAddresses"):
                    continue
                pod = (
                    f"tidelog-{n}."
                    if metadata["name"] == release.set["serviceName"]
                    else ""
                )
                hosts["inside"] += (
                    f"{self.address(n)} {pod}{metadata['name']}.logs.svc.cluster.local\n"
                )
                if spec.get("type") == "LoadBalancer":
                    hosts["outside"] += (
                        f"{self.address(n)} {metadata['annotations'][HOSTNAME]}\n"
                    )
        for side, text in hosts.items():
            self.publish(side, text)

    def mount_volumes(self, n):
        """Writes the files of Secrets and ConfigMaps, and returns the directories of claims by mount path."""
        spec = self.release.template["spec"]
        group = spec["securityContext"]["fsGroup"]
        volumes = {volume["name"]: volume for volume in spec.get("volumes", [])}
        for claim in self.release.set["volumeClaimTemplates"]:
            name = claim["metadata"]["name"]
            volumes[name] = {"persistentVolumeClaim": {"claimName": f"{name}-{n}"}}
        claims = {}
        for mount in self.release.container["volumeMounts"]:
            volume, path = volumes[mount["name"]], mount["mountPath"]
            if claim := volume.get("persistentVolumeClaim"):
                claims[path] = self.directory / claim["claimName"]
                create_volume(claims[path], group)
            else:
                files = self.release.files(volume, self.secrets)
                write_files(self.root(n) / path[1:], volume, files, group)
        return claims

    def prepare(self, n):
        """Creates the pod without starting it, and returns the container's arguments."""
        self.connect(n)
        context = self.release.template["spec"]["securityContext"]
        entry = self.entry_point(n, BINARY, self.mount_volumes(n), context)
        environment = self.release.environment(n, self.secrets) | {
            "PATH": os.environ["PATH"]
        }
        self.entries[n] = (entry, environment)
        return [expand(word, environment) for word in self.release.container["args"]]

    def start(self, n):
        arguments = self.prepare(n)
        entry, environment = self.entries[n]
        with open(self.directory / f"{n}.log", "a") as log:
            self.processes[n] = subprocess.Popen(
                entry + arguments, env=environment, stdout=log, stderr=log
            )
        self.templates[n] = self.release.template

    def stop(self, n):
        self.processes[n].terminate()
        status = self.processes[n].wait(
            self.release.template["spec"]["terminationGracePeriodSeconds"]
        )
        del self.processes[n]
        self.load(self.release)
        assert status == 0, self.log(n)

    def log(self, n):
        return (self.directory / f"{n}.log").read_text()[-3000:]

    def probe(self, n, kind="readinessProbe"):
        assert self.processes[n].poll() is None, self.log(n)
        get = self.release.container[kind]["httpGet"]
        host = f"[{self.address(n)}]" if self.is_ipv6 else self.address(n)
        return self.curl(
            f"http://{host}:{self.release.ports[get['port']]}{get['path']}"
        )

    def wait_ready(self):
        until("all pods are ready", lambda: all(self.probe(n) for n in self.processes))
        self.load(self.release)

    def run_form_job(self) -> None:
        """Runs the command of the Job with the Job's variables, and with the files and the address of pod 0."""
        if job := self.release.form_job():
            (container,) = job["spec"]["containers"]
            labels = job["metadata"]["labels"] | {"topology.kubernetes.io/zone": ""}
            metadata = {"name": "tidelog-form-abcde", "labels": labels}
            environment = container_environment(
                container, metadata, self.secrets, self.release.config_maps
            )
            environment["PATH"] = os.environ["PATH"]
            run(*self.entries[0][0], *container["args"], env=environment)
        else:
            # A released chart has no Job, and the brokers run the current binary.
            self.tidelog("cluster form")

    def apply(self, release, while_down=lambda: None):
        """Scales, then replaces outdated pods from the highest ordinal down. Returns those that it replaced."""
        wanted = set(range(release.set["replicas"]))
        for n in self.processes.keys() - wanted:
            self.stop(n)
        self.load(release)
        is_first = not self.templates
        for n in wanted - self.processes.keys():
            self.start(n)
        if is_first:
            self.run_form_job()
        self.wait_ready()
        outdated = [
            n
            for n in sorted(wanted, reverse=True)
            if self.templates[n] != release.template
        ]
        for n in outdated:
            self.stop(n)
            while_down()
            self.start(n)
            self.wait_ready()
        return outdated

    def tidelog(self, words, n=0):
        """Like `kubectl exec tidelog-N -- tidelog WORDS`."""
        entry, environment = self.entries[n]
        return run(*entry, *words.split(), env=environment)
