"""The programs of docs/guides/kafka-applications.md, as the page prints them."""

import subprocess
import sys

import guides
from harness import (
    INSTALLED,
    REPOSITORY,
    Process,
    check,
    cluster,
    expect,
    java,
    leader_first,
    output,
    tidelog,
)

GUIDE = "kafka-applications"
INVOICES = sorted(f"invoice for order {number}" for number in range(100))

for language, name in (("java", "Shop.java"), ("python", "shop.py"), ("go", "shop.go")):
    (INSTALLED / name).write_text(guides.example(GUIDE, language))
output("javac", "-cp", "target/dependency/*", "-d", "target/classes", "Shop.java")
# That module pins franz-go.
subprocess.run(
    ["go", "build", "-o", INSTALLED / "shop", INSTALLED / "shop.go"],
    cwd=REPOSITORY / "tests/interop/go",
    check=True,
)
PROGRAMS = {
    "Java": java("Shop"),
    "Python": [sys.executable, "shop.py"],
    "Go": [INSTALLED / "shop"],
}

for language, program in PROGRAMS.items():
    with (
        check(
            f"the guide's program in {language} bills each order once, also without a broker"
        ),
        cluster("registry") as brokers,
    ):
        for arguments in guides.commands(GUIDE):
            tidelog(brokers[0], *arguments)
        command = [*program, ",".join(broker.kafka for broker in brokers)]
        doomed = leader_first(brokers, "invoices")[0]
        with Process(*command, "bill"), Process(*command, "consume") as consumer:
            output(*command, "produce")
            expect(sorted(consumer.line() for _ in INVOICES), INVOICES)
            doomed.kill()
            output(*command, "produce")
            expect(sorted(consumer.line() for _ in INVOICES), INVOICES)
