"""Generates commands on the stream `s` with the groups `g` and `h`, and on a second stream `t`."""

import re
from pathlib import Path
from random import Random

from ..framework.script import Script, Step

COMMANDS = 150
# The share of the scripts that are `tour.txt`, which has the syntax, the errors and the commands without streams.
TOUR_SHARE = 0.15
# Each template with its weight. Semicolons separate commands.
TEMPLATES = {
    "XADD s * n {n}": 6,
    "XADD s NOMKSTREAM * value {n}": 1,
    "XADD s * b {n} a 1 b 2": 1,
    "XADD s MAXLEN 1{n} * value {n}": 1,
    "XADD s MINID {id} * n {n}": 0.3,
    "XADD t * n {n}": 1,
    "MULTI; XADD s * n 1; XADD s * n 2; EXEC": 1,
    "MULTI; XLEN s; XPENDING s {group}; XRANGE s {bound} + COUNT {n}; EXEC": 0.5,
    "MULTI; XADD s * n 1; DISCARD": 0.2,
    "MULTI; XACK s {group} {id}; XDEL s {id}; XADD s * n 1; XLEN s; EXEC": 0.7,
    "MULTI; XDEL s {id}; XACK s {group} {id}; XADD s MAXLEN 1{n} * n 1; EXEC": 0.3,
    "XDEL s {id}": 1,
    "XDEL s {id} {second} 1-1": 0.5,
    "XTRIM s MINID {id}": 0.7,
    "XTRIM s MAXLEN {n}": 0.3,
    "XTRIM s MAXLEN ~ {n}": 0.2,
    "XLEN s": 1,
    "XRANGE s {bound} {other} COUNT {n}": 1,
    "XRANGE s {bound} {other}": 0.5,
    "XREVRANGE s {bound} {other} COUNT {n}": 1,
    "XREAD COUNT {n} STREAMS s {id}": 1,
    "XREAD STREAMS t s 0 {id}": 0.5,
    "XREADGROUP GROUP {group} {consumer} COUNT {n} STREAMS s >": 4,
    "XREADGROUP GROUP {group} {consumer} COUNT {n} STREAMS t s > >": 0.5,
    "XREADGROUP GROUP {group} {consumer} COUNT 1 NOACK STREAMS s >": 1,
    "XREADGROUP GROUP {group} {consumer} COUNT {n} STREAMS s {start}": 1.5,
    "XACK s {group} {id}": 1.5,
    "XACK s {group} {id} {second}": 0.5,
    "XPENDING s {group}": 1,
    "XPENDING s {group} - + 99": 1,
    "XPENDING s {group} IDLE {idle} {bound} {other} {n} {consumer}": 1,
    "XCLAIM s {group} {consumer} {idle} {id} {second} {claim} {justid}": 3,
    "XAUTOCLAIM s {group} {consumer} {idle} {bound} COUNT {n} {justid}": 1.5,
    "XGROUP CREATE s {group} {position} MKSTREAM": 0.7,
    "XGROUP CREATE t {group} 0": 0.3,
    "XGROUP SETID s {group} {position}": 1,
    "XGROUP DESTROY s h": 0.2,
    "XGROUP CREATECONSUMER s {group} {consumer}": 0.5,
    "XGROUP DELCONSUMER s {group} {consumer}": 0.7,
    "XINFO CONSUMERS s {group}": 1,
    "XINFO GROUPS s": 1,
    "XINFO STREAM s": 0.5,
    "XINFO STREAM s FULL COUNT {n}": 0.5,
    "EXISTS s t; TYPE t; SCAN 0 MATCH s COUNT 100; KEYS s; DBSIZE; TTL t": 0.2,
    "UNLINK t": 0.1,
    "DEL s; XGROUP CREATE s g $ MKSTREAM; XADD s * n 0": 0.1,
}
# The share of the additions that a blocked consumer waits for.
BLOCKED_SHARE = 0.1


def steps(commands: str) -> Script:
    """Parses commands that semicolons or line ends separate."""
    parts = (it.strip().partition(" ") for it in re.split(r"; |\n", commands.strip()))
    return [{"op": name, "arguments": arguments} for name, _, arguments in parts]


def generate(random: Random) -> Script:
    script = steps(f"HELLO {random.choice([2, 3])}")
    if random.random() < TOUR_SHARE:
        tour = steps(Path(__file__).with_name("tour.txt").read_text())
        return [*tour, *steps("FLUSHDB; HELLO 3"), *tour]
    script += steps("XADD s * a b; XGROUP CREATE s g 0")
    added = 1
    for template in random.choices(
        list(TEMPLATES), list(TEMPLATES.values()), k=COMMANDS
    ):
        new = steps(_fill(template, random, added))
        if template == "XADD s * n {n}" and random.random() < BLOCKED_SHARE:
            new[0] |= _blocked(random)
        script += new
        added = 0 if template.startswith("DEL") else added
        added += 0 if "DISCARD" in template else template.count("XADD s")
    return script


def _blocked(random: Random) -> Step:
    """With a count of 1, the reply does not depend on which command the server reads first."""
    consumer = random.choice("abc")
    return {"blocked": f"XREADGROUP GROUP g {consumer} COUNT 1 BLOCK 0 STREAMS s >"}


def _fill(template: str, random: Random, added: int) -> str:
    ids = [f"@{random.randint(max(1, added - 12), added)}" for _ in range(2)]
    bound, other = (random.choice(["-", "+", it, f"({it}"]) for it in ids)
    return template.format(
        id=ids[0],
        second=ids[1],
        bound=bound,
        other=other,
        start=random.choice(["0", ids[0]]),
        position=random.choice(["0", "$", ids[0], ids[0]]),
        n=random.randint(0, 4),
        group=random.choice("gggh"),
        consumer=random.choice("abc"),
        # An entry is idle for no time, or for hours after a claim with IDLE.
        idle=random.choice([0, 0, 8_000_000]),
        claim=random.choice(["", "", "FORCE", "IDLE 9000000", "RETRYCOUNT 7"]),
        justid=random.choice(["", "JUSTID"]),
    )
