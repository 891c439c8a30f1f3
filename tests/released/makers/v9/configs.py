"""The settings of topics and groups that need version 9."""

from kafka import KafkaAdminClient
from kafka.admin import ConfigResource

from ..context import Context, expect

TOPIC = {"leader.racks": "east,west", "remote.replication.enable": "true"}
GROUP = {"streams.num.warmup.replicas": "5", "streams.acceptable.recovery.lag": "77"}


def alter(context: Context, kind: str, name: str, settings: dict[str, str]) -> None:
    admin = KafkaAdminClient(bootstrap_servers=context.tidelog.bootstrap)
    resource = ConfigResource(kind, name, settings)
    response = admin.alter_configs([resource], raise_on_unknown=False)
    admin.close()
    expect(response, {kind.lower(): {name: "OK"}})
    altered = context.values.setdefault("configs.altered", [])
    altered.append({"kind": kind, "name": name, "settings": settings})


def write(context: Context, stage: str) -> None:
    context.tidelog(f"topic create {stage}-pinned --partitions 1")
    alter(context, "TOPIC", f"{stage}-pinned", TOPIC)
    alter(context, "GROUP", f"{stage}-streams", GROUP)
