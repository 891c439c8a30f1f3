"""The procedures of the guides to Kubernetes, with Helm and kubectl on a real control plane. Needs root."""

import itertools
import json
import subprocess
from pathlib import Path

from chart import CHART, ROOT, CommandError, example, released_chart
from control_plane import NAMESPACE
from installation import SECURE, SECURE_CLIENT, Installation

# The latest release, and its metadata.version.
PREVIOUS_COMMIT, PREVIOUS_VERSION = "50c96b09", 10
SELECTOR = (
    "--selector=app.kubernetes.io/name=tidelog,app.kubernetes.io/instance=tidelog"
)


class Admission(Installation):
    def test_the_examples_pass_the_restricted_standard(self):
        with self.assertRaisesRegex(CommandError, 'violates PodSecurity "restricted'):
            self.kubectl("run", "unrestricted", "--image=tidelog")
        for path in CHART.glob("examples/*.yaml"):
            # A ServiceMonitor needs the definitions of the Prometheus operator.
            values = example(path.stem) | {"serviceMonitor": {"enabled": False}}
            with self.subTest(path.name):
                manifest = self.api.helm("template", "tidelog", CHART, values=values)
                options = ["--dry-run=server", "--warnings-as-errors", "--filename=-"]
                self.kubectl("create", *options, input=manifest)


class Updates(Installation):
    def roll(self, action):
        """Checks that `action` replaces the Pods from the highest ordinal down, each after the previous is ready."""
        old = [self.pod(n) for n in range(3)]
        self.kubectl("wait", "--for=condition=Ready", "pods", SELECTOR)
        action()
        for n in (2, 1, 0):
            self.until(
                f"pod {n} is replaced",
                lambda n=n: self.pod(n) is not old[n] and self.pod(n).is_ready,
            )
        self.wait_ready()
        for earlier, later in itertools.pairwise((2, 1, 0)):
            self.assertLess(self.pod(earlier).ready_at, old[later].stopped_at)
        self.wait_for_writes()

    def evict(self, n):
        name = f"tidelog-{n}"
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": name},
        }
        path = f"/api/v1/namespaces/{NAMESPACE}/pods/{name}/eviction"
        return self.kubectl(
            "create", f"--raw={path}", "--filename=-", input=json.dumps(eviction)
        )

    def test_the_previous_release_is_upgraded(self):
        chart = released_chart(self.directory, PREVIOUS_COMMIT)
        binary = subprocess.check_output(
            [ROOT / "tests/previous", str(PREVIOUS_VERSION)], text=True
        )
        self.kubelet.images["tidelog:previous"] = Path(binary.strip()).resolve()
        self.install({"image": {"tag": "previous"}}, chart)
        self.wait_ready()
        self.start_load()
        # The previous image must accept the settings of this chart. The annotation replaces the Pods even if both
        # charts render the same template.
        self.roll(lambda: self.upgrade("podAnnotations.chart=current"))
        self.roll(lambda: self.upgrade("image.tag=0.1.0"))
        self.tidelog(f"cluster feature set metadata.version {PREVIOUS_VERSION + 1}")
        self.replace_volume(0)
        self.wait_ready()
        self.wait_replicated()
        self.verify()

    def change_claims(self, *assignments: str) -> None:
        with self.assertRaisesRegex(CommandError, "with seedBrokers=3"):
            self.upgrade(*assignments)
        self.kubectl("delete", "statefulset", "tidelog", "--cascade=orphan")
        self.upgrade("seedBrokers=3", *assignments)

    def test_journals_move_to_volumes_of_their_own_and_back(self) -> None:
        def journal_of(n: int) -> str:
            return self.tidelog("log journal /var/lib/tidelog/data", n).split()[1]

        self.install()
        self.wait_ready()
        self.start_load()
        self.change_claims("storage.journal.enabled=true")
        self.wait_for_writes()
        for n in range(3):
            self.assertNotIn("initContainers", self.pod(n).spec)
            self.delete_pod(n)
            self.until(f"pod {n} is ready", lambda n=n: self.pod(n).is_ready)
            self.assertIn("/var/lib/tidelog-journal/", journal_of(n))
        self.wait_ready()

        self.kubectl("delete", "pvc", "journal-tidelog-0", "--wait=false")
        self.delete_pod(0)
        refused = self.pod(0)
        self.until("pod 0 refuses", lambda: "is missing or empty" in refused.log())
        self.kubectl("delete", "pvc", "journal-tidelog-0", "--wait=false")
        self.replace_volume(0)
        self.wait_ready()

        self.roll(lambda: self.upgrade("storage.journal.moveBack=true"))
        self.assertIn("/var/lib/tidelog/data/", journal_of(0))
        self.change_claims(
            "storage.journal.enabled=false", "storage.journal.moveBack=false"
        )
        self.until(
            "no pod has a journal volume",
            lambda: all("initContainers" not in self.pod(n).spec for n in range(3)),
        )
        self.wait_ready()
        self.wait_replicated()
        self.verify(crashed=[refused])

    def test_updates_and_drains_stop_one_broker_at_a_time(self):
        self.install()
        self.wait_ready()
        nodes = [self.pod(n).spec["nodeName"] for n in range(3)]
        self.assertEqual(len(set(nodes)), 3)
        self.start_load()
        self.roll(lambda: self.kubectl("rollout", "restart", "statefulset/tidelog"))
        self.roll(lambda: self.upgrade(r"settings.num\.partitions=2"))
        self.assertRegex(self.tidelog("config show"), r"(?m)^num.partitions += 2 ")

        # The volume ties pod 0 to its node, so it stays pending while that node is cordoned.
        self.kubectl("drain", nodes[0])
        with self.assertRaisesRegex(CommandError, "disruption budget"):
            self.evict(1)
        self.wait_for_writes()
        self.kubectl("uncordon", nodes[0])
        self.wait_ready()
        second = self.pod(1)
        self.until("the budget permits the eviction", lambda: self.evict(1))
        self.until("pod 1 is replaced", lambda: self.pod(1) is not second)
        self.wait_ready()
        self.verify()

    def test_a_failing_update_stops_at_one_broker_and_is_rolled_back(self):
        self.install()
        self.wait_ready()
        self.start_load()
        second = self.pod(1)
        self.upgrade("image.tag=misspelled")
        self.wait_for_image(2, "tidelog:misspelled")
        self.wait_for_writes()
        self.delete_pod(0)
        self.assertEqual(self.pod(0).container["image"], "tidelog:0.1.0")
        self.api.run("helm", "rollback", "tidelog")
        self.wait_ready()
        self.assertIs(self.pod(1), second)
        self.verify()

    def test_an_update_does_not_wait_for_an_unready_pod_with_a_lower_ordinal(self):
        # The guide warns of this. The cluster loses its majority for a moment, but no record.
        self.install()
        self.wait_ready()
        self.start_load()
        node, last = self.pod(0).spec["nodeName"], self.pod(2)
        self.kubectl("drain", node)
        self.kubectl("rollout", "restart", "statefulset/tidelog")
        self.until("pod 2 is replaced", lambda: self.pod(2) is not last)
        self.kubectl("uncordon", node)
        self.wait_ready()
        self.verify()


class Membership(Installation):
    def replicas_of(self, n):
        brokers = self.status()["brokers"]
        return sum(broker["replicas"] for broker in brokers if broker["id"] == n)

    def grow(self, *assignments):
        self.upgrade("replicas=4", *assignments)
        self.wait_for_fourth_broker()

    def wait_for_fourth_broker(self):
        self.wait_ready(4)
        self.until("broker 3 has replicas", lambda: self.replicas_of(3))
        self.wait_replicated()
        self.wait_for_writes()

    def shrink(self):
        self.tidelog("broker decommission 3")
        self.upgrade("replicas=3", "decommissioned={3}")
        self.kubectl("wait", "--for=delete", "pod/tidelog-3", "--timeout=2m")
        self.tidelog("broker unregister 3")
        self.wait_for_writes()

    def test_the_cluster_grows_shrinks_and_grows_again(self):
        self.install()
        self.wait_ready()
        seeds = [self.pod(n) for n in range(3)]
        self.start_load()
        self.grow()
        with self.assertRaisesRegex(CommandError, "removes broker 3"):
            self.upgrade("replicas=3")
        self.shrink()
        self.kubectl("delete", "pvc", "data-tidelog-3")
        self.grow("decommissioned=[]")

        # If the claim is forgotten, the broker rejects its old volume until that is replaced.
        self.shrink()
        removed = self.pod(3)
        self.upgrade("replicas=4", "decommissioned=[]")
        self.until(
            "broker 3 exits", lambda: self.pod(3) is not removed and self.pod(3).crashes
        )
        rejected = self.pod(3)
        self.replace_volume(3)
        self.wait_for_fourth_broker()
        self.assertEqual([self.pod(n) for n in range(3)], seeds)
        self.verify(crashed=[rejected])

    def test_the_cluster_heals_after_the_claim_of_pod_0_is_deleted(self):
        self.create_secrets()
        self.install(SECURE)
        self.wait_ready()
        self.start_load(SECURE_CLIENT)
        cluster_id = self.status()["cluster_id"]
        # Pod 0 is the seed that forms a cluster, and must not do so again.
        volume = self.kubelet.volumes.path("data-tidelog-0")
        self.replace_volume(0)
        self.wait_ready()
        self.until("the old volume is deleted", lambda: not volume.exists())
        self.wait_replicated()
        self.wait_for_writes()
        status = json.loads(self.tidelog("cluster status --json", 0))
        self.assertEqual(status["cluster_id"], cluster_id)

        # The final read must come from the rebuilt replicas.
        for n in (1, 2):
            self.tidelog(f"broker maintenance {n} on")
        self.until(
            "broker 0 leads every partition",
            lambda: [b["id"] for b in self.status()["brokers"] if b["leaders"]] == [0],
        )
        self.verify()

    def test_one_survivor_is_recovered_after_two_claims_are_deleted(self):
        self.create_secrets()
        self.install(SECURE)
        self.wait_ready()
        self.upgrade()
        self.start_load(SECURE_CLIENT)
        self.wait_replicated()
        survived = len(self.load.acknowledged())
        self.wait_for_writes()
        for n in (1, 2):
            self.kubectl("delete", "pvc", f"data-tidelog-{n}", "--wait=false")
        lost = [self.pod(n) for n in (1, 2)]
        self.kubectl("delete", "pod", "tidelog-1", "tidelog-2")
        self.until(
            "both pods wait on empty volumes",
            lambda: all(
                self.pod(n) not in lost and "not admitted" in self.pod(n).log()
                for n in (1, 2)
            ),
        )

        command = "cluster force-recover --lost 1,2 --json"
        plan = json.loads(self.tidelog(f"{command} --dry-run", 0))
        self.assertEqual(
            (plan["state"], plan["metadata"]), ("planned", "may_have_lost")
        )
        self.tidelog(f"{command} --yes", 0)
        self.delete_pod(0)
        self.wait_ready()
        self.assertEqual(json.loads(self.tidelog(command, 0))["state"], "finished")
        self.wait_replicated()
        self.wait_for_writes()
        self.tidelog("broker maintenance 0 on")
        self.note(f"{self.load.verify_after_loss(survived)} records were lost")

    def test_an_upgrade_before_the_first_start_needs_permission_to_form(self):
        self.install({"image": {"tag": "misspelled"}})
        self.until("the pods are scheduled", lambda: len(self.kubelet.workers) == 3)
        notes = self.upgrade("image.tag=0.1.0")
        self.assertIn("No broker is ready", notes)
        self.wait_for_image(2, "tidelog:0.1.0")
        for n in (1, 0):
            self.delete_pod(n)
        self.until(
            "the brokers report that they may not form a cluster",
            lambda: all("cluster form" in self.pod(n).readiness() for n in range(3)),
        )
        self.tidelog("cluster form", 0)
        self.wait_ready()
        self.start_load()
        self.verify()
