"""Renders the chart, and resolves a pod's environment and files as the kubelet does."""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

import yaml

ROOT = Path(__file__).resolve().parents[2]
CHART = ROOT / "deploy/helm/tidelog"
BINARY = Path(os.environ.get("TIDELOG_BIN", ROOT / "target/debug/tidelog")).resolve()
RELEASE_COMMIT = "e0906bd"
DOMAIN = "tidelog-brokers.logs.svc.cluster.local"
SERVICE = "tidelog.logs.svc.cluster.local"
PASSWORD = "a:b $(POD_NAME) c"


class CommandError(Exception):
    pass


def run(*command, input="", **options):
    words = [str(word) for word in command]
    done = subprocess.run(
        words,
        input=input,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
        **options,
    )
    if done.returncode:
        raise CommandError(f"{words}: {done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


def helm(*words, values):
    """Runs Helm without the user's Kubernetes configuration."""
    with tempfile.TemporaryDirectory() as home:
        environment = {"PATH": os.environ["PATH"], "HOME": home}
        return run(
            "helm",
            *words,
            "--kube-version=1.31.0",
            "--values=-",
            input=yaml.dump(values),
            env=environment,
        )


def example(name):
    return yaml.safe_load((CHART / f"examples/{name}.yaml").read_text())


def released_chart(directory, commit=RELEASE_COMMIT):
    try:
        run(
            "git",
            "archive",
            "-o",
            directory / "chart.tar",
            commit,
            "deploy/helm",
            cwd=ROOT,
        )
    except CommandError as error:
        raise unittest.SkipTest(
            f"this checkout lacks the released chart: {error}"
        ) from error
    run("tar", "xf", "chart.tar", cwd=directory)
    return directory / "deploy/helm/tidelog"


def make_secrets(directory):
    """The Secrets that the examples name. Each call issues a new certificate from the same CA."""
    if not (directory / "ca.pem").exists():
        run(BINARY, "cert", "ca", "--dir", directory)
    # cert-manager's default key: RSA in PKCS #1.
    run("openssl", "genrsa", "-traditional", "-out", "tls.key", "2048", cwd=directory)
    request = (
        "openssl req -x509 -key tls.key -CA ca.pem -CAkey ca.key -subj /CN=tidelog"
        " -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth"
        f" -addext subjectAltName=DNS:*.{DOMAIN},DNS:{SERVICE},DNS:*.example.com"
    )
    certificate = run(*request.split(), cwd=directory)
    key = (directory / "tls.key").read_text()
    return {
        "tidelog-tls": {
            "tls.crt": certificate,
            "tls.key": key,
            "ca.crt": (directory / "ca.pem").read_text(),
            "tls-combined.pem": key + certificate,
        },
        "old-kafka": {
            "ca.crt": (directory / "ca.pem").read_text(),
            "jaas": "org.apache.kafka.common.security.scram.ScramLoginModule required"
            f' username="admin" password="{PASSWORD}";',
        },
        "tidelog-admin": {"password": PASSWORD},
        "tidelog-tokens": {"key": "0123456789abcdef" * 4},
        "tidelog-metrics": {"username": "prometheus", "password": "for metrics only"},
        "tidelog-s3": {"AWS_ACCESS_KEY_ID": "dummy", "AWS_SECRET_ACCESS_KEY": "dummy"},
    }


def expand(text, environment):
    return re.sub(r"\$\((\w+)\)", lambda found: environment[found[1]], text)


def container_environment(container, metadata, secrets, config_maps):
    fields = {
        f"metadata.labels['{name}']": value
        for name, value in metadata["labels"].items()
    }
    fields["metadata.name"] = metadata["name"]
    found = {}
    for variable in container["env"]:
        match variable.get("valueFrom"):
            case {"fieldRef": {"fieldPath": path}}:
                value = fields[path]
            case {"secretKeyRef": {"name": name, "key": key}}:
                value = secrets[name][key]
            case {"configMapKeyRef": {"name": name, "key": key}}:
                value = config_maps[name][key]
            case _:
                value = expand(variable.get("value", ""), found)
        found[variable["name"]] = value
    return found


def volume_files(volume, secrets, config_maps):
    match volume:
        case {"secret": {"secretName": name}}:
            return secrets[name]
        case {"configMap": {"name": name}}:
            return config_maps[name]
        case {"projected": {"sources": [{"serviceAccountToken": {"path": path}}]}}:
            return {path: "dummy"}
    raise ValueError(f"unsupported volume: {volume}")


class Release:
    """The objects of the release `tidelog` in the namespace `logs`."""

    def __init__(self, values, chart=CHART, options=()):
        text = helm(
            "template", "tidelog", chart, "--namespace=logs", *options, values=values
        )
        self.objects = {
            (item["kind"], item["metadata"]["name"]): item
            for item in yaml.safe_load_all(text)
            if item
        }
        self.services = [
            item for item in self.objects.values() if item["kind"] == "Service"
        ]
        self.config_maps = {
            name: item["data"]
            for (kind, name), item in self.objects.items()
            if kind == "ConfigMap"
        }
        self.set = self.spec("StatefulSet")
        self.template = self.set["template"]
        (self.container,) = self.template["spec"]["containers"]
        self.ports = {
            port["name"]: port["containerPort"] for port in self.container["ports"]
        }

    def spec(self, kind, name="tidelog"):
        return self.objects[kind, name]["spec"]

    def form_job(self) -> dict[str, Any] | None:
        """The pod template of the Job that forms the cluster, if the release has one."""
        names = [name for _, name in self.objects if name.startswith("tidelog-form-")]
        return self.spec("Job", names[0])["template"] if names else None

    def labels(self, ordinal):
        return self.template["metadata"]["labels"] | {
            "apps.kubernetes.io/pod-index": str(ordinal),
            "statefulset.kubernetes.io/pod-name": f"tidelog-{ordinal}",
            "topology.kubernetes.io/zone": f"zone-{ordinal % 3}",
        }

    def selected(self, selector):
        return [
            n
            for n in range(self.set["replicas"])
            if selector.items() <= self.labels(n).items()
        ]

    def environment(self, ordinal=0, secrets=None):
        metadata = {"name": f"tidelog-{ordinal}", "labels": self.labels(ordinal)}
        return container_environment(
            self.container, metadata, secrets, self.config_maps
        )

    def files(self, volume, secrets):
        return volume_files(volume, secrets, self.config_maps)
