"""Replaces a storage provisioner. Each volume is a directory, and is tied to one node like a local disk."""

import shutil

PROVISIONER = "tidelog.test/directory"
VOLUMES = "/api/v1/persistentvolumes"


class Provisioner:
    def __init__(self, api, directory):
        self.api, self.directory = api, directory

    def register(self):
        default = {"storageclass.kubernetes.io/is-default-class": "true"}
        storage_class = {
            "metadata": {"name": "directory", "annotations": default},
            "provisioner": PROVISIONER,
            "volumeBindingMode": "WaitForFirstConsumer",
        }
        self.api.request(
            "POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class
        )

    def path(self, claim_name):
        claim = self.api.get(f"persistentvolumeclaims/{claim_name}")
        return self.directory / claim["spec"]["volumeName"]

    def reconcile(self):
        for claim in self.api.items("persistentvolumeclaims"):
            metadata = claim["metadata"]
            annotations = metadata.get("annotations", {})
            node = annotations.get("volume.kubernetes.io/selected-node")
            path = self.directory / f"pvc-{metadata['uid']}"
            if node and not path.exists():
                path.mkdir()
                self.create(claim, node, path)
        for volume in self.api.items(VOLUMES):
            name = volume["metadata"]["name"]
            path = self.directory / name
            if volume["status"]["phase"] == "Released" and path.exists():
                shutil.rmtree(path)
                self.api.request("DELETE", f"{VOLUMES}/{name}")

    def create(self, claim, node, path):
        on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
        volume = {
            "metadata": {
                "name": path.name,
                "annotations": {"pv.kubernetes.io/provisioned-by": PROVISIONER},
            },
            "spec": {
                "accessModes": claim["spec"]["accessModes"],
                "capacity": claim["spec"]["resources"]["requests"],
                "claimRef": {
                    field: claim["metadata"][field]
                    for field in ("namespace", "name", "uid")
                },
                "local": {"path": str(path)},
                "nodeAffinity": {
                    "required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}
                },
                "persistentVolumeReclaimPolicy": "Delete",
                "storageClassName": claim["spec"]["storageClassName"],
            },
        }
        self.api.request("POST", VOLUMES, volume)
