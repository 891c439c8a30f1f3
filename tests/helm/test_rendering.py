"""What the chart renders and rejects. Needs only Helm."""

import json
import re
import shutil
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import yaml
from chart import CHART, ROOT, CommandError, Release, example, helm, released_chart

EXAMPLES = [{}, *(example(path.stem) for path in CHART.glob("examples/*.yaml"))]
MUTABLE = {
    "replicas",
    "template",
    "updateStrategy",
    "minReadySeconds",
    "persistentVolumeClaimRetentionPolicy",
}
FORMATION = "TIDELOG_CLUSTER_FORMATION_ENABLE"
KINDS = {
    "batch/v1": ["Job"],
    "v1": ["ConfigMap", "Service"],
    "apps/v1": ["StatefulSet"],
    "policy/v1": ["PodDisruptionBudget"],
    "networking.k8s.io/v1": ["NetworkPolicy"],
}


def peers_of(release: Release) -> list[dict[str, object]]:
    """The selectors of the brokers and of the Job that forms their cluster."""
    labels = release.form_job()["metadata"]["labels"].items()
    job = {name: value for name, value in labels if name.startswith("app.")}
    return [
        {"podSelector": release.set["selector"]},
        {"podSelector": {"matchLabels": job}},
    ]


class ApiServer(BaseHTTPRequestHandler):
    """The part of Kubernetes' API that Helm's `lookup` needs."""

    def do_GET(self):
        groups = [
            {
                "name": name,
                "versions": [{"groupVersion": f"{name}/v1", "version": "v1"}],
            }
            for name in ("apps", "policy", "networking.k8s.io")
        ]
        pages = {
            "/version": {"major": "1", "minor": "31", "gitVersion": "v1.31.0"},
            "/api": {"versions": ["v1"]},
            "/apis": {"groups": groups},
            "/apis/apps/v1/namespaces/logs/statefulsets/tidelog": self.server.installed,
        }
        for version, kinds in KINDS.items():
            resources = [
                {
                    "name": f"{kind.lower()}s",
                    "kind": kind,
                    "namespaced": True,
                    "verbs": ["get"],
                }
                for kind in kinds
            ]
            pages["/api/v1" if version == "v1" else f"/apis/{version}"] = {
                "groupVersion": version,
                "resources": resources,
            }
        page = pages.get(self.path.partition("?")[0])
        self.send_response(200 if page else 404)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(page or {}).encode())

    def log_message(self, *_):
        pass


def upgrade(installed, values):
    with ThreadingHTTPServer(("127.0.0.1", 0), ApiServer) as server:
        server.installed = installed.objects["StatefulSet", "tidelog"]
        threading.Thread(target=server.serve_forever).start()
        options = [
            "--dry-run=server",
            "--is-upgrade",
            "--disable-openapi-validation",
            f"--kube-apiserver=http://127.0.0.1:{server.server_port}",
        ]
        try:
            return Release(values, options=options)
        finally:
            server.shutdown()


class Rendering(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_the_job_applies_declarations(self) -> None:
        files = {"cluster.toml": '[[topic]]\nname = "orders"\n'}
        apply = {"files": files, "secretName": "passwords", "flags": ["--prune"]}
        objects = Release({"apply": apply, "frontEnds": ["amqp"]}).objects
        self.assertEqual(objects["ConfigMap", "tidelog-apply"]["data"], files)
        pod = objects["Job", "tidelog-topics"]["spec"]["template"]["spec"]
        (container,) = pod["containers"]
        self.assertRegex(
            " ".join(container["args"]),
            "^apply /etc/tidelog/apply --execute .*:9292 --prune$",
        )
        self.assertEqual(container["envFrom"], [{"secretRef": {"name": "passwords"}}])

    def test_every_pod_gets_the_chosen_ids(self) -> None:
        default = dict.fromkeys(["runAsUser", "runAsGroup", "fsGroup"], 65532)
        chosen = {"runAsUser": 1000660000, "runAsGroup": 0}
        for values, expected in [
            ({}, default),
            ({"openShift": True}, {}),
            ({"podSecurityContext": chosen}, default | chosen),
        ]:
            release = Release(values | {"topics": {"a": {}}}, options=["--is-upgrade"])
            jobs = [release.spec("Job", f"tidelog-{it}") for it in ("topics", "check")]
            for spec in (release.set, *jobs):
                context = spec["template"]["spec"]["securityContext"]
                ids = {name: context[name] for name in default if name in context}
                self.assertEqual(ids, expected)
                self.assertTrue(context["runAsNonRoot"])
                self.assertEqual(context["seccompProfile"], {"type": "RuntimeDefault"})

    def test_the_guide_mounts_the_files_for_the_api_servers_keys(self) -> None:
        page = (ROOT / "docs/guides/authentication.md").read_text()
        section = page.partition("### Service accounts of Kubernetes")[2]
        _, settings, _, values, *_ = section.split("```")
        release = Release(yaml.safe_load(values.removeprefix("yaml")))
        (volume,) = release.template["spec"]["volumes"]
        mounts = {m["name"]: m["mountPath"] for m in release.container["volumeMounts"]}
        token, _ = volume["projected"]["sources"]
        for name in (token["serviceAccountToken"]["path"], "ca.crt"):
            self.assertIn(f'"{mounts[volume["name"]]}/{name}"', settings)

    def test_every_listener_can_bind_ipv6(self) -> None:
        external = {
            "addresses": [f"[2001:db8::{n}]:9094" for n in (1, 2, 3)],
            "annotations": {"host": "{host}"},
            "allowInsecure": True,
        }
        front_ends = ["amqp", "mqtt", "pubsub", "redis", "sqs", "stomp"]
        release = Release(
            {"bindAddress": "::", "external": external, "frontEnds": front_ends}
        )
        settings = " ".join(release.environment().values())
        for port in release.ports.values():
            self.assertIn(f"[::]:{port}", settings)
        service = release.objects["Service", "tidelog-0-external"]
        self.assertEqual(service["metadata"]["annotations"], {"host": "2001:db8::1"})

    def test_examples_pass_lint_and_their_services_reach_pods(self):
        for values in EXAMPLES:
            helm("lint", "--strict", CHART, values=values)
            release = Release(values)
            self.assertLessEqual(max(map(len, release.ports)), 15)
            for service in release.services:
                self.assertTrue(release.selected(service["spec"]["selector"]))
                for port in service["spec"]["ports"]:
                    self.assertEqual(release.ports[port["targetPort"]], port["port"])

    def test_a_chart_version_from_flux_is_a_valid_label_and_restarts_no_pod(
        self,
    ) -> None:
        chart = shutil.copytree(CHART, self.directory / "chart")
        description = yaml.safe_load((chart / "Chart.yaml").read_text())
        for version, label in [
            ("9.0.0+50c96b09abcd", "tidelog-9.0.0_50c96b09abcd"),
            (f"9.0.0-{'a' * 48}+50c96b09abcd", f"tidelog-9.0.0-{'a' * 48}"),
        ]:
            (chart / "Chart.yaml").write_text(
                yaml.dump(description | {"version": version})
            )
            release = Release({}, chart)
            for item in release.objects.values():
                self.assertEqual(item["metadata"]["labels"]["helm.sh/chart"], label)
            self.assertEqual(release.template, Release({}).template)

    def test_the_guide_waits_for_the_brokers_and_not_for_the_pods_of_jobs(self) -> None:
        page = (ROOT / "docs/guides/kubernetes-operations.md").read_text()
        (text,) = re.findall(r"wait --for=condition=Ready pods -l (\S+)", page)
        selector = dict(label.split("=") for label in text.split(","))
        upgraded = Release({"topics": {"a": {}}}, options=["--is-upgrade"])
        self.assertEqual(upgraded.selected(selector), [0, 1, 2])
        jobs = [upgraded.spec("Job", f"tidelog-{it}") for it in ("topics", "check")]
        for pod in (Release({}).form_job(), *(job["template"] for job in jobs)):
            self.assertFalse(selector.items() <= pod["metadata"]["labels"].items())

    def test_released_values_give_the_same_pods(self):
        old = released_chart(self.directory)
        # `helm upgrade --reuse-values` combines the new templates with the old defaults.
        reused = shutil.copytree(CHART, self.directory / "reused")
        shutil.copy(old / "values.yaml", reused)
        for values in [
            {},
            {
                "replicas": 5,
                "unknown": 1,
                "image": {"tag": 2},
                "storage": {"storageClass": "fast"},
            },
            {
                "replicas": "1",
                "settings": None,
                "podAnnotations": None,
                "extraEnv": [{"name": "A", "value": "b"}],
            },
            {
                "settings": {
                    "listeners": "0.0.0.0:9093",
                    "num.partitions": 2,
                    "console.enable": False,
                    "broker.rack": "",
                }
            },
        ]:
            for chart in (CHART, reused):
                before, after = Release(values, old), Release(values, chart)
                # These are the only changes that restart the brokers of that release.
                del before.template["metadata"]["labels"]["helm.sh/chart"]
                (spread,) = before.template["spec"]["topologySpreadConstraints"]
                spread["nodeTaintsPolicy"] = "Honor"
                after.objects = {
                    (kind, name): item
                    for (kind, name), item in after.objects.items()
                    if kind != "Job"
                }
                self.assertEqual(before.set, after.set)
                self.assertEqual(
                    {*before.objects, ("NetworkPolicy", "tidelog")}, set(after.objects)
                )

    def test_each_cloud_gets_only_its_own_credentials(self):
        azure = {"url": "az://a", "account": "acme"}
        for store, settings, volume in [
            (azure | {"secretName": "s"}, "AZURE_ACCOUNT AZURE_ACCOUNT_KEY", "None"),
            (
                azure | {"tenantId": "t", "clientId": "c"},
                "AZURE_ACCOUNT AZURE_CLIENT_ID AZURE_TENANT_ID WEB_IDENTITY_TOKEN_FILE",
                "api://AzureADTokenExchange",
            ),
            (
                {"url": "gs://a", "secretName": "s"},
                "CREDENTIALS_FILE",
                "'secretName': 's'",
            ),
        ]:
            release = Release({"tieredStorage": store})
            names = {
                v["name"].partition("_REMOTE_STORAGE_")[2]
                for v in release.container["env"]
            }
            self.assertEqual(names - {""}, {"URL", "CREDENTIALS", *settings.split()})
            self.assertIn(volume, str(release.template["spec"].get("volumes")))

    def test_no_feature_changes_an_immutable_field(self):
        before = Release({}, released_chart(self.directory)).set
        for values in EXAMPLES:
            after = Release(values).set
            for field in (before.keys() | after.keys()) - MUTABLE:
                self.assertEqual(before.get(field), after.get(field))

    def test_an_upgrade_keeps_the_seeds_and_removes_only_decommissioned_brokers(self):
        three = Release({})
        five = upgrade(three, {"replicas": 5})
        self.assertEqual(five.template, three.template)
        with self.assertRaisesRegex(CommandError, "removes broker 4"):
            upgrade(five, {"decommissioned": [3]})
        self.assertEqual(upgrade(five, {"decommissioned": [3, 4]}).set, three.set)
        self.assertEqual(upgrade(five, {"replicas": 0}).template, three.template)

    def test_a_journal_volume_is_claimed_and_filled_before_the_broker_starts(
        self,
    ) -> None:
        def values(**journal: object) -> dict[str, object]:
            journal = {"enabled": True} | journal
            return {"storage": {"storageClass": "large", "journal": journal}}

        def claim(release: Release) -> tuple[str, str]:
            _, journal = release.set["volumeClaimTemplates"]
            spec = journal["spec"]
            return spec["storageClassName"], spec["resources"]["requests"]["storage"]

        helm("lint", "--strict", CHART, values=values())
        release = Release(values() | {"racks": {"names": ["a", "b", "c"]}})
        self.assertEqual(claim(release), ("large", "4Gi"))
        own = Release(values(size="1Gi", storageClass="fast"))
        self.assertEqual(claim(own), ("fast", "1Gi"))
        mounts = {m["name"]: m["mountPath"] for m in release.container["volumeMounts"]}
        directory = Path(release.environment()["TIDELOG_JOURNAL_DIR"])
        self.assertEqual(directory.parent, Path(mounts["journal"]))
        (move,) = release.template["spec"]["initContainers"]
        self.assertEqual(move["args"][2:], release.container["args"][1:])
        for field in ("image", "env", "volumeMounts", "securityContext"):
            self.assertEqual(move[field], release.container[field])

        back = upgrade(release, values(moveBack=True))
        self.assertEqual(claim(back), claim(release))
        self.assertNotIn("TIDELOG_JOURNAL_DIR", back.environment())
        for installed, wanted in [(Release({}), values()), (back, {})]:
            with self.assertRaisesRegex(CommandError, "with seedBrokers=3"):
                upgrade(installed, wanted)

    def test_only_an_installation_forms_a_cluster(self) -> None:
        installed = Release({})
        name = "cluster.formation.enable"
        self.assertNotIn(FORMATION, installed.environment())
        (container,) = installed.form_job()["spec"]["containers"]
        self.assertEqual(container["env"], installed.container["env"])
        self.assertEqual(upgrade(installed, {}).template, installed.template)
        for release in [
            upgrade(installed, {}),
            Release({"settings": {name: False}}),
            Release({"settings": {name: "true"}}),
        ]:
            self.assertIsNone(release.form_job())
            brokers = release.spec("NetworkPolicy")["ingress"][0]
            self.assertEqual(
                brokers, {"from": [{"podSelector": release.set["selector"]}]}
            )
        self.assertNotEqual(
            set(installed.objects), set(Release({"image": {"tag": "2"}}).objects)
        )

    def test_a_stopped_cluster_remembers_its_brokers(self):
        stopped = upgrade(upgrade(Release({}), {"replicas": 4}), {"replicas": 0})
        with self.assertRaisesRegex(CommandError, "removes broker 3"):
            upgrade(upgrade(stopped, {"replicas": 0}), {"replicas": 3})

    def test_a_secret_replaces_a_default_or_derived_setting(self):
        names = ["num.partitions", "rest.enable", "cluster.formation.enable"]
        secrets = {name: {"name": "a", "key": "b"} for name in names}
        release = Release({"frontEnds": ["rest"], "secretSettings": secrets})
        found = release.environment(secrets={"a": {"b": "secret"}})
        self.assertEqual(list(found.values()).count("secret"), 3)
        self.assertEqual(len(found), len(release.container["env"]))

    def test_the_first_user_stays_a_super_user(self):
        values = {"auth": {"secretName": "a"}, "settings": {"super.users": "User:b"}}
        values["tls"] = {"peers": "off"}
        found = Release(values).environment(secrets={"a": {"password": "c"}})
        self.assertEqual(found["TIDELOG_PEER_TLS"], "off")
        self.assertEqual(found["TIDELOG_SUPER_USERS"], "User:admin;User:b")

    def test_names_that_look_like_other_types_stay_strings(self):
        values = {"priorityClassName": "1000", "storage": {"storageClass": "1"}}
        text = helm("template", "on", CHART, values=values)
        self.assertNotRegex(text, r"(instance|ClassName): (on|\d)")

    def test_settings_override_derived_ones_and_keep_their_digits(self):
        found = Release(
            {
                "frontEnds": ["rest"],
                "settings": {"rest.enable": False, "log.retention.ms": 604800000},
            }
        ).environment()
        self.assertEqual(found["TIDELOG_REST_ENABLE"], "false")
        self.assertEqual(found["TIDELOG_LOG_RETENTION_MS"], "604800000")

    def test_each_node_port_reaches_one_broker_and_a_new_address_restarts_it(self):
        external = {
            "type": "NodePort",
            "allowInsecure": True,
            "addresses": ["a:30000", "a:30001", "a:30002"],
        }
        release = Release({"external": external})
        for n in range(3):
            service = release.spec("Service", f"tidelog-{n}-external")
            self.assertEqual(release.selected(service["selector"]), [n])
            self.assertEqual(service["ports"][0]["nodePort"], 30000 + n)
        external["addresses"][0] = "b:30000"
        self.assertNotEqual(Release({"external": external}).template, release.template)

    def test_an_upgrade_waits_for_full_replication(self) -> None:
        job, upgrade = ("Job", "tidelog-check"), ["--is-upgrade"]
        for values, variable in ({}, "BOOTSTRAP"), (example("secure"), "PROFILES"):
            release = Release(values, options=upgrade)
            (check,) = release.spec(*job)["template"]["spec"]["containers"]
            self.assertIn("--replicated", check["args"])
            self.assertEqual(check["env"][0]["name"], f"TIDELOG_{variable}")
        skipped = Release({"skipUpgradeCheck": True}, options=upgrade)
        self.assertNotIn(job, skipped.objects | Release({}).objects)

    def test_the_policy_hides_the_peer_port_and_the_monitor_selects_one_service(self):
        release = Release(example("secure") | example("external"))
        brokers, *others = release.spec("NetworkPolicy")["ingress"]
        self.assertEqual(brokers, {"from": peers_of(release)})
        self.assertEqual(
            {port["port"] for rule in others for port in rule["ports"]},
            set(release.ports.values()) - {9192},
        )
        self.assertEqual(
            [rule["ports"] for rule in others if not rule.get("from")],
            [[{"port": 9094}]],
        )
        wanted = release.spec("ServiceMonitor")["selector"]["matchLabels"].items()
        found = [
            s["metadata"]["name"]
            for s in release.services
            if wanted <= s["metadata"]["labels"].items()
        ]
        self.assertEqual(found, ["tidelog-brokers"])

    def test_by_default_only_brokers_reach_the_peer_port(self) -> None:
        release = Release({"frontEnds": ["amqp", "rest"]})
        brokers, everyone = release.spec("NetworkPolicy")["ingress"]
        self.assertEqual(brokers, {"from": peers_of(release)})
        self.assertNotIn("from", everyone)
        ranges = [(p["port"], p.get("endPort", p["port"])) for p in everyone["ports"]]
        admitted = {port for low, high in ranges for port in range(low, high + 1)}
        self.assertEqual(set(range(1, 65536)) - admitted, {9192})
        listed = {low for low, _ in ranges}
        self.assertEqual(set(release.ports.values()) - listed, {9192})
        without = Release({"networkPolicy": {"peers": False}})
        self.assertNotIn(("NetworkPolicy", "tidelog"), without.objects)

    def test_invalid_values_are_rejected(self):
        node_port = {"type": "NodePort", "allowInsecure": True}
        for values, message in [
            ({"replicas": -1}, "replicas"),
            ({"tls": {"secretname": "a"}}, "secretname"),
            ({"frontEnds": ["nats"]}, "frontEnds"),
            ({"replicas": 4, "decommissioned": [3]}, "still runs"),
            ({"podLabels": {"app.kubernetes.io/name": "a"}}, "selects"),
            (
                {"external": node_port | {"addresses": ["a:1", "b:1", "c:2"]}},
                "own port",
            ),
            (
                {"external": node_port | {"sourceRanges": ["10.0.0.0/8"]}},
                "LoadBalancer",
            ),
            ({"storage": {"journal": {"enable": True}}}, "enable"),
            ({"storage": {"journal": {"moveBack": True}}}, "needs storage.journal"),
            (
                {
                    "storage": {"journal": {"enabled": True}},
                    "settings": {"journal.dir": "/a"},
                },
                "sets journal.dir",
            ),
            ({"minNodes": 3, "spread": "ScheduleAnyway"}, "minNodes needs"),
            ({"seedBrokers": 5}, "removes broker 3"),
            ({"racks": {"names": ["a"]}}, "each of the 3 brokers"),
            ({"replicas": 1, "external": {"addresses": ["a"]}}, "pattern"),
            ({"replicas": 1, "external": {"addresses": ["a:70000"]}}, "65535"),
            ({"replicas": 1, "external": {"addresses": ["a:1"]}}, "allowInsecure"),
            ({"frontEnds": ["rest"], "auth": {"secretName": "a"}}, "HTTPS"),
            ({"auth": {"secretName": "a"}}, "tls.peers=off"),
            ({"tieredStorage": {"url": "s3://a"}}, "needs secretName"),
            ({"tieredStorage": {"secretName": "a", "roleArn": "b"}}, "not both"),
            ({"tieredStorage": {"url": "gs://a"}}, "needs secretName"),
            ({"tieredStorage": {"url": "gs://a", "roleArn": "b"}}, "need an s3: url"),
            ({"tieredStorage": {"url": "az://a", "secretName": "b"}}, "needs account"),
            ({"tieredStorage": {"clientId": "a"}}, "together"),
            ({"topics": {"a": {"setting": {}}}}, "setting"),
        ]:
            with self.subTest(values), self.assertRaisesRegex(CommandError, message):
                Release(values)
