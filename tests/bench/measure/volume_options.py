"""The flags that the programs on models of cloud volumes share."""

import argparse
import sys
from collections.abc import Collection
from pathlib import Path

from . import builds, load, options, volume, volume_clusters


def parser(doc: str, cases: Collection[str]) -> argparse.ArgumentParser:
    made = argparse.ArgumentParser(
        description=doc, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add, model = made.add_argument, volume.Model()
    add(
        "--cases",
        type=options.named(cases),
        default=list(cases),
        metavar="NAME,...",
        help=f"of {', '.join(cases)}; default: all",
    )
    add(
        "--fs",
        type=options.named(volume.MKFS),
        default=list(volume.MKFS),
        metavar="NAME,...",
        help="file systems; default ext4,xfs",
    )
    add(
        "--tidelog",
        type=volume_clusters.variant,
        action="append",
        metavar=f"FILE or {builds.SYNTAX}",
        help="a build with its settings; several alternate; default target/release/tidelog",
    )
    add(
        "--tidelog-set",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a setting for all of Tidelog's brokers; may be given several times",
    )
    for name in ("mb_per_second", "operations_per_second", "latency_us"):
        add(
            f"--{name.replace('_', '-')}",
            type=options.number(float, 1),
            default=getattr(model, name),
            metavar="N",
            help="of each volume; default %(default)s",
        )
    add(
        "--base-port",
        type=options.number(int, 1024, 64000),
        default=25092,
        metavar="PORT",
        help="of the first broker; the next, and those 100 and 200 above, are taken too; default 25092",
    )
    add(
        "--work",
        type=lambda text: Path(text).absolute(),
        default=load.BUILT / "volumes",
        metavar="DIR",
        help="where the volumes are mounted; default target/bench/volumes",
    )
    made.set_defaults(broker_settings={})
    return made


def install(arguments: argparse.Namespace) -> None:
    """Completes the arguments, and builds the model and the load program."""
    if arguments.tidelog is None:
        program = load.REPO / "target/release/tidelog"
        if not program.exists():
            sys.exit(f"no {program}: run `cargo build --release`, or pass --tidelog")
        arguments.tidelog = [builds.Variant("tidelog", program, [], [])]
    names = [variant.name for variant in arguments.tidelog]
    if len({*names, "kafka"}) <= len(names):
        sys.exit("each build needs a name of its own: pass --tidelog NAME=FILE")
    volume.install(arguments.fs)
    load.build()


def model(arguments: argparse.Namespace, file_system: str) -> volume.Model:
    return volume.Model(
        file_system,
        mb_per_second=arguments.mb_per_second,
        operations_per_second=arguments.operations_per_second,
        latency_us=arguments.latency_us,
    )
