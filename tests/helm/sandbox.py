"""Replaces the container runtime and the pod network. Each pod has a network namespace and a read-only root.

The bridge is in the clients' namespace, so no process has a route to the host. Hosts files replace DNS and Services.
"""

import os
import shlex

from chart import run

SUBNET = "172.29.57"
IPV6_PREFIX = "fd00:57::"


def address(n):
    return f"{SUBNET}.{10 + n}"


def isolated(namespace, commands):
    """A command line that runs `commands`, then its further arguments. Its mounts end with the process."""
    script = (
        "\n".join(shlex.join(map(str, words)) for words in commands) + '\nexec "$@"'
    )
    return [
        "ip",
        "netns",
        "exec",
        namespace,
        "unshare",
        "--mount",
        "sh",
        "-ec",
        script,
        "sh",
    ]


def create_volume(path, group):
    path.mkdir(exist_ok=True)
    os.chown(path, 0, group)
    path.chmod(0o2770)


def write_files(target, volume, files, group):
    """Writes the files of a Secret or a ConfigMap, and replaces each atomically."""
    target.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        new = target / "..new"
        new.write_text(text)
        os.chown(new, 0, group)
        new.chmod(volume.get("secret", {}).get("defaultMode", 0o644))
        new.replace(target / name)


class Sandbox:
    """Pods are identified by a number, which also determines their address."""

    def __init__(self, directory):
        self.directory = directory
        self.hub = f"helm-{os.getpid()}"
        self.namespaces = []
        self.is_ipv6 = False

    def address(self, n):
        return f"{IPV6_PREFIX}{10 + n}" if self.is_ipv6 else address(n)

    def assignment(self, host):
        """The command of `ip` that gives a namespace the address with this last part."""
        if self.is_ipv6:
            return f"addr add {IPV6_PREFIX}{host}/64 dev eth0 nodad"
        return f"addr add {SUBNET}.{host}/24 dev eth0"

    def close(self):
        for namespace in self.namespaces:
            run("ip", "netns", "delete", namespace)

    def add_namespace(self, name, commands):
        if name not in self.namespaces:
            run("ip", "netns", "add", name)
            self.namespaces.append(name)
            run(
                "ip",
                "-n",
                name,
                "-batch",
                "-",
                input="\n".join(["link set lo up", *commands, "link set eth0 up\n"]),
            )

    def create_hub(self):
        self.add_namespace(
            self.hub,
            [
                "link add eth0 type bridge",
                "link set eth0 address 02:00:00:00:00:01",
                self.assignment(1),
            ],
        )

    def connect(self, n):
        self.create_hub()
        self.add_namespace(
            f"{self.hub}-{n}",
            [
                f"link add eth0 type veth peer name pod{n} netns {self.hub}",
                self.assignment(10 + n),
            ],
        )
        run("ip", "-n", self.hub, "link", "set", f"pod{n}", "master", "eth0", "up")

    def disconnect(self, n):
        run("ip", "-n", self.hub, "link", "delete", f"pod{n}")
        run("ip", "netns", "delete", f"{self.hub}-{n}")
        self.namespaces.remove(f"{self.hub}-{n}")

    def publish(self, side, hosts):
        # Running pods have this file mounted, so it is overwritten without being truncated.
        (self.directory / side).touch()
        with open(self.directory / side, "r+") as file:
            file.write(hosts.ljust(4096, "\n"))

    def root(self, n):
        return self.directory / f"root-{n}"

    def entry_point(self, n, binary, claims, security_context):
        """A command line that runs `binary` in pod `n`. `claims` has the writable directories by mount path."""
        root = self.root(n)
        # Unlike the image's binary, a test build needs the C library.
        system = {
            path: path
            for path in ("/lib", "/lib64", "/proc", "/dev/null", "/dev/urandom")
            if os.path.exists(path)
        }
        system |= {"/tidelog": binary, "/etc/hosts": self.directory / "inside"}
        mounts = [["mount", "-o", "bind,ro", root, root]]
        for path, source in (system | claims).items():
            target = root / path[1:]
            target.parent.mkdir(parents=True, exist_ok=True)
            if os.path.isdir(source):
                target.mkdir(exist_ok=True)
            else:
                target.touch()
            mounts.append(
                ["mount", "-o", "bind" if path in claims else "bind,ro", source, target]
            )
        user = "--userspec={runAsUser}:{runAsGroup}".format(**security_context)
        groups = "--groups={fsGroup}".format(**security_context)
        chroot = ["chroot", user, groups, root, "/tidelog"]
        return [*isolated(f"{self.hub}-{n}", mounts), *chroot]

    def client_entry_point(self, side="inside"):
        return isolated(
            self.hub, [["mount", "-o", "bind,ro", self.directory / side, "/etc/hosts"]]
        )

    def client(self, *words, side="inside", input=""):
        return run(
            *self.client_entry_point(side),
            *words,
            input=input,
            cwd=self.directory,
            env={"PATH": os.environ["PATH"]},
        )

    def curl(self, *words):
        return self.client(
            "curl",
            "-sS",
            "--fail-with-body",
            "--max-time",
            "60",
            "--cacert",
            "ca.pem",
            *words,
        )
