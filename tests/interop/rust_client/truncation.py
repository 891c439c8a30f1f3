"""An unclean election in Apache Kafka loses records that `tidelog consume` has read."""

import contextlib
import signal
import subprocess

from clusters import BINARY, TIMEOUT, WORK, Kafka, until
from confluent_kafka.admin import NewTopic
from records import write
from report import check, expect

TOPIC = "unclean"
OLD, LOST, NEW = range(100), range(100, 200), range(1000, 1200)


class Reader:
    """Without a group the command uses `OffsetReset::Fail`, and with one `Earliest`."""

    def __init__(self, cluster, name, *options):
        self.output, self.errors = WORK / f"{name}.out", WORK / f"{name}.err"
        command = [BINARY, "consume", TOPIC, "--follow", "--from-beginning", *options]
        with open(self.output, "wb") as out, open(self.errors, "wb") as err:
            self.process = subprocess.Popen(
                [*command, "--bootstrap", cluster.bootstrap], stdout=out, stderr=err
            )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def await_numbers(self, *ranges):
        def numbers():
            return list(map(int, self.output.read_text().split("\n")[:-1]))

        until(self.output.name, numbers, [n for numbers in ranges for n in numbers])

    def expect_truncation_error(self):
        expect(self.process.wait(TIMEOUT), 1)
        self.expect_notice(
            "diverges at offset 100 from the records that were read up to offset 200"
        )
        self.await_numbers(OLD, LOST)

    def expect_notice(self, text):
        assert text in self.errors.read_text(), self.errors.read_text()


def run():
    settings = {"offsets.topic.replication.factor": 3}
    with (
        Kafka(brokers=3, settings=settings) as kafka,
        contextlib.ExitStack() as cleanup,
    ):

        def reader(name, *options):
            return cleanup.enter_context(Reader(kafka, name, *options))

        config = {"unclean.leader.election.enable": "true"}
        topic = NewTopic(TOPIC, 1, replica_assignment=[[2, 3]], config=config)
        kafka.admin.create_topics([topic])[TOPIC].result()
        write(kafka, TOPIC, OLD)
        running, paused = reader("running"), reader("paused")
        member = reader("member", "--group", "running")
        stopped = reader("stopped", "--group", "restarted")
        for each in (running, paused, member, stopped):
            each.await_numbers(OLD)
        kafka.kill(3, signal=signal.SIGTERM)
        write(kafka, TOPIC, LOST)
        for each in (running, paused, member, stopped):
            each.await_numbers(OLD, LOST)
        paused.process.send_signal(signal.SIGSTOP)
        stopped.process.send_signal(signal.SIGINT)
        expect(stopped.process.wait(TIMEOUT), 0)

        kafka.kill(2, signal=signal.SIGTERM)
        kafka.start(3)
        with check(
            "a log that ends before the position is reported with the divergent offset"
        ):
            running.expect_truncation_error()
        write(kafka, TOPIC, NEW)
        with check("a log that has grown past the position is reported too"):
            paused.process.send_signal(signal.SIGCONT)
            paused.expect_truncation_error()
        with check("a group member warns and continues at the divergent offset"):
            member.await_numbers(OLD, LOST, NEW)
            member.expect_notice("continuing at offset 100")
        with check("a new member detects the truncation by the committed epoch"):
            restarted = reader("restarted", "--group", "restarted")
            restarted.await_numbers(NEW)
            restarted.expect_notice("continuing at offset 100")
