"""run.py SCENARIO: the Rust client under faults. `rust_client.sh` sets its environment."""

import os
import shutil
import signal
import sys

import faults
import options
import report
import truncation
from clusters import WORK, Kafka, Tidelog

ROUNDS = int(os.environ.get("INTEROP_EXAMPLE_ROUNDS", "4"))
SEED = int(os.environ.get("INTEROP_EXAMPLE_SEED", "1"))
REPLICATED_KAFKA = {
    "default.replication.factor": 3,
    "min.insync.replicas": 2,
    "offsets.topic.replication.factor": 3,
    "offsets.topic.num.partitions": 4,
    "transaction.state.log.replication.factor": 3,
    "transaction.state.log.min.isr": 2,
    "transaction.state.log.num.partitions": 4,
    "share.coordinator.state.topic.replication.factor": 3,
    "share.coordinator.state.topic.min.isr": 2,
    "broker.session.timeout.ms": 6000,
    "broker.heartbeat.interval.ms": 1000,
}

SCENARIOS = {
    "examples": lambda: faults.run(Tidelog(), [1, 2, 3], 1, SEED),
    "examples-long": lambda: faults.run(Tidelog(), [1, 2, 3], ROUNDS, SEED),
    # Broker 1 is the only controller.
    "examples-on-kafka": lambda: faults.run(
        Kafka(brokers=3, settings=REPLICATED_KAFKA), [2, 3], max(1, ROUNDS // 2), SEED
    ),
    "options": lambda: options.run(options.TidelogInRacks()),
    "options-on-kafka": lambda: options.run(
        options.KafkaInRacks(brokers=3, settings=REPLICATED_KAFKA | options.RACK_AWARE)
    ),
    "truncation": truncation.run,
}

signal.signal(signal.SIGTERM, signal.default_int_handler)
shutil.rmtree(WORK, ignore_errors=True)
WORK.mkdir(parents=True)
SCENARIOS[sys.argv[1]]()
sys.exit(bool(report.failures))
