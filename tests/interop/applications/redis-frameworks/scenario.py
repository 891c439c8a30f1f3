"""The frameworks that need more than streams fail as the table of docs/guides/redis.md says."""

import contextlib
import os
import re
import subprocess
import sys
from collections.abc import Iterator

import harness as h
import redis

GUIDE = (h.REPOSITORY / "docs/guides/redis.md").read_text()
TABLE = GUIDE.partition("| Framework |")[2].partition("\n\n")[0]
# The first word of each row, and the command at which that framework fails.
UNTESTED = dict(re.findall(r"^\| (\w+)[^|]*\| `(\w+)` \|", TABLE, re.MULTILINE))
ROWS = len(TABLE.splitlines()) - 2


@contextlib.contextmanager
def row(name: str) -> Iterator[str]:
    """Yields the command that the table names for a framework."""
    with h.check(f"{name} fails as the guide to Redis says"):
        yield UNTESTED.pop(name, "a command that the table lacks")


def fails_at(refused: str, *command: str) -> str:
    """Returns the output of a program that must end because the broker refuses a command."""
    ended = subprocess.run(
        command, capture_output=True, text=True, timeout=h.TIMEOUT_SECONDS, check=False
    )
    output = ended.stdout + ended.stderr
    print(output, file=sys.stderr)
    assert ended.returncode, "the program has succeeded"
    first = re.search(r"unknown command '(\w+)'", output)
    h.expect(first and first[1].upper(), refused)
    return output


with h.check("each row of the table names a command"):
    h.expect(len(UNTESTED), ROWS)

with h.cluster("redis") as brokers:
    url = os.environ["REDIS_URL"] = f"redis://{brokers[0].endpoints['redis']}"

    with row("taskiq") as refused:
        h.output(sys.executable, "taskiq_app.py")
        with h.Process("sh", "-c", "exec taskiq worker taskiq_app:broker 2>&1") as it:
            it.wait_for(f"unknown command '{refused}'")
            it.wait_for("is dead")
        pending = redis.from_url(url).xpending("taskiq", "taskiq")
        h.expect(pending["pending"], 50)

    with row("Socket") as refused:
        fails_at(refused, "node", "socket-io.js")

    with row("Symfony") as refused:
        h.expect(fails_at(refused, "php", "symfony.php").split()[0], "sent")

    with row("Celery") as refused:
        fails_at(refused, "celery", "--broker", url, "call", "work")

    with row("RQ") as refused:
        fails_at(refused, "rq", "enqueue", "--url", url, "os.getpid")

    with row("BullMQ") as refused:
        fails_at(refused, "node", "bullmq.js")

    with row("Sidekiq") as refused:
        push = 'Sidekiq::Client.push("class" => "Work", "args" => [])'
        fails_at(refused, "ruby", "-rsidekiq", "-e", push)

with h.check("each row of the table has run"):
    h.expect(UNTESTED, {})
