"""The software bill of materials: the libraries in the binary, in CycloneDX 1.5 JSON."""

import json
import tomllib
from datetime import UTC, datetime
from typing import Any

from . import CHECKOUT
from .notices import linked


def reference(package: dict[str, Any]) -> str:
    """The package URL, in which the `+` of build metadata is escaped."""
    return f"pkg:cargo/{package['name']}@{package['version'].replace('+', '%2B')}"


def component(package: dict[str, Any], checksum: str) -> dict[str, Any]:
    # Older crates separate alternative licences with a slash, which SPDX does not allow.
    licence = " OR ".join(part.strip() for part in package["license"].split("/"))
    return {
        "type": "library",
        "bom-ref": reference(package),
        "name": package["name"],
        "version": package["version"],
        "purl": reference(package),
        "licenses": [{"expression": licence}],
        "hashes": [{"alg": "SHA-256", "content": checksum}],
    }


def bill_of_materials(
    metadata: dict[str, Any], version: str, time: int, with_glibc: bool
) -> bytes:
    """`metadata` is the output of `cargo metadata`, and `time` is in seconds since 1970."""
    locked = tomllib.loads((CHECKOUT / "Cargo.lock").read_text())["package"]
    checksums = {(it["name"], it["version"]): it.get("checksum") for it in locked}
    components = [
        component(it, checksums[it["name"], it["version"]]) for it in linked(metadata)
    ]
    if with_glibc:
        licences = [{"expression": "LGPL-2.1-or-later"}]
        components.append(
            {
                "type": "library",
                "bom-ref": "glibc",
                "name": "glibc",
                "licenses": licences,
            }
        )
    product = {
        "type": "application",
        "bom-ref": "tidelog",
        "name": "tidelog",
        "version": version,
        "licenses": [{"expression": "Apache-2.0"}],
    }
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {
            "timestamp": datetime.fromtimestamp(time, UTC).isoformat(),
            "component": product,
        },
        "components": components,
    }
    return json.dumps(document, indent=2).encode() + b"\n"
