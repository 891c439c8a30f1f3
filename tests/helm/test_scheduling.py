"""Where the real scheduler places the chart's Pods on tainted and unequal nodes. Starts no broker."""

import contextlib
import tempfile
import unittest
from collections import Counter
from pathlib import Path

from chart import CHART
from control_plane import ControlPlane
from pods import until
from volumes import Provisioner

ZONE = "topology.kubernetes.io/zone"
CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
PENDING = "pending"


class Scheduling(unittest.TestCase):
    def setUp(self) -> None:
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.api = self.enterContext(contextlib.closing(ControlPlane(directory)))
        self.api.start()
        self.volumes = Provisioner(self.api, directory)
        self.volumes.register()

    def add_node(
        self, name: str, size: int = 4, taint: str = "", zone: str = "a"
    ) -> None:
        """`size` is the number of cores, and of gibibytes of memory."""
        resources = {"cpu": str(size), "memory": f"{size}Gi", "pods": "10"}
        labels = {"kubernetes.io/hostname": name, ZONE: zone}
        node = {
            "metadata": {"name": name, "labels": labels},
            "spec": {"taints": [{"key": taint, "effect": "NoSchedule"}] * bool(taint)},
            "status": {"capacity": resources, "allocatable": resources},
        }
        self.api.request("POST", "/api/v1/nodes", node)

    def install(self, **values: object) -> None:
        values["resources"] = {"requests": {"cpu": "1", "memory": "1Gi"}}
        self.api.helm("install", "tidelog", CHART, values=values)

    def placement(self) -> dict[str, str | None]:
        """Each Pod's node, PENDING if the scheduler has found none, or None if it has not decided."""
        self.volumes.reconcile()
        found = {}
        for pod in self.api.items("pods"):
            reasons = [it.get("reason") for it in pod["status"].get("conditions", [])]
            fallback = PENDING if "Unschedulable" in reasons else None
            found[pod["metadata"]["name"]] = pod["spec"].get("nodeName", fallback)
        return found

    def wait_for(self, *expected: dict[str, int]) -> None:
        """Waits until the numbers of Pods on the nodes are one of those expected."""
        try:
            until(
                f"the placement is one of {expected}",
                lambda: Counter(self.placement().values()) in expected,
            )
        except AssertionError as error:
            error.add_note(f"{self.placement()}\n{self.api.kubectl('get', 'events')}")
            raise

    def drain(self, node: str) -> None:
        """Also deletes the claim, so that the Pod is as free to move as with a network volume."""
        (pod,) = [pod for pod, place in self.placement().items() if place == node]
        self.api.kubectl("cordon", node)
        # The controller of the node lifecycle would add this taint.
        self.api.kubectl(
            "taint", "node", node, "node.kubernetes.io/unschedulable:NoSchedule"
        )
        self.api.kubectl("delete", "pvc", f"data-{pod}", "--wait=false")
        self.api.kubectl("delete", "pod", pod, "--force")

    def test_brokers_share_two_workers_beside_a_tainted_node(self) -> None:
        self.add_node("control", taint=CONTROL_PLANE)
        self.add_node("a")
        self.add_node("b")
        self.install()
        self.wait_for({"a": 2, "b": 1}, {"a": 1, "b": 2})
        self.api.helm(
            *("upgrade", "tidelog", CHART, "--reuse-values", "--no-hooks"),
            values={"replicas": 4},
        )
        self.wait_for({"a": 2, "b": 2})

    def test_a_zone_of_tainted_nodes_does_not_count(self) -> None:
        self.add_node("reserved", taint="pool", zone="c")
        for name in ("a1", "a2", "b1", "b2"):
            self.add_node(name, zone=name[0])
        self.install(replicas=4, racks={"topologyKey": ZONE})
        self.wait_for({"a1": 1, "a2": 1, "b1": 1, "b2": 1})

    def test_unequal_and_tolerated_nodes_get_one_broker_each(self) -> None:
        self.add_node("control", taint=CONTROL_PLANE)
        self.add_node("large", size=64)
        self.add_node("small", size=1)
        self.add_node("reserved", taint="pool")
        self.install(tolerations=[{"key": "pool", "operator": "Exists"}])
        self.wait_for({"large": 1, "small": 1, "reserved": 1})

    def add_nodes_with_a_full_one(self) -> None:
        self.add_node("large", size=64)
        self.add_node("small", size=1)
        self.add_node("full", size=0)

    def test_a_full_node_counts(self) -> None:
        self.add_nodes_with_a_full_one()
        self.install()
        self.wait_for({"large": 1, "small": 1, PENDING: 1})

    def test_a_full_node_does_not_count_if_the_spread_is_optional(self) -> None:
        self.add_nodes_with_a_full_one()
        self.install(spread="ScheduleAnyway")
        self.wait_for({"large": 2, "small": 1})

    def test_a_drain_puts_two_brokers_on_one_node(self) -> None:
        for name in "abc":
            self.add_node(name)
        self.install()
        self.wait_for({"a": 1, "b": 1, "c": 1})
        self.drain("c")
        self.wait_for({"a": 2, "b": 1}, {"a": 1, "b": 2})

    def test_with_min_nodes_a_drained_broker_waits_for_a_new_node(self) -> None:
        for name in "abc":
            self.add_node(name)
        self.install(minNodes=3)
        self.wait_for({"a": 1, "b": 1, "c": 1})
        self.drain("c")
        self.wait_for({"a": 1, "b": 1, PENDING: 1})
        self.add_node("d")
        self.wait_for({"a": 1, "b": 1, "d": 1})
