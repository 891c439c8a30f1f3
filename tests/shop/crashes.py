"""Kills the shop's services and brokers at random during 1,000 orders, and audits the shop.

The seed selects the orders and the victims, but not the timing of the processes.
A failed run keeps its databases and logs.
"""

import argparse
import random
import shutil
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import audit
from deployment import BROKERS, Deployment, until
from messages import Message, new_producer, publish
from shop import HERE as SHOP
from shop import SERVICES

ROUNDS, ORDERS_PER_ROUND = 20, 50


def new_request(rng: random.Random, number: int) -> Message:
    data = {
        "customer": rng.choices(["ann", "bob", "cy"], [9, 9, 2])[0],
        "card": rng.choices(["good", "flaky", "offline", "unknown"], [16, 2, 1, 1])[0],
        "item": rng.choices(["tea", "cup", "pot"], [2, 2, 1])[0],
        "count": rng.randint(1, 3),
    }
    return Message("PlaceOrder", f"order-{number}", data)


def await_work(shop: Deployment, service: str, handled: int) -> None:
    """Polls quickly, so that the kill interrupts a busy service."""
    until(
        f"{service} makes progress",
        lambda: shop.handled(service) >= handled,
        interval=0.002,
    )


def await_outcomes(shop: Deployment, placed: int) -> None:
    """Bounds the backlog, because most orders of an overloaded shop would time out."""
    query = "SELECT id FROM orders WHERE status != 'pending'"

    def has_caught_up() -> bool:
        ended = shop.handled("read_model") and len(shop.rows("read_model", query))
        return ended >= 0.8 * (placed - ORDERS_PER_ROUND)

    until("most earlier orders end", has_caught_up, interval=0.1)


def order_and_kill(shop: Deployment, rng: random.Random, kills: bool) -> list[Message]:
    producer = new_producer(180)
    requests: list[Message] = []
    services = rng.sample(SERVICES * (ROUNDS // len(SERVICES)), ROUNDS)
    broker_counts = rng.sample([3, 2] + [1] * 6 + [0] * (ROUNDS - 8), ROUNDS)
    down: list[str] = []
    for index, (service, count) in enumerate(zip(services, broker_counts, strict=True)):
        numbers = range(index * ORDERS_PER_ROUND, (index + 1) * ORDERS_PER_ROUND)
        await_outcomes(shop, numbers.start)
        batch = [new_request(rng, number) for number in numbers]
        # One customer repeats a request.
        batch.append(Message("PlaceOrder", batch[0].order, batch[0].data))
        requests += batch
        handled = shop.handled(service) + rng.randint(1, ORDERS_PER_ROUND // 2)
        publish(producer, [("shop.requests", request) for request in batch])
        await_work(shop, service, handled)
        shop.start(down)
        victims = [service, *rng.sample(BROKERS, count)] if kills else []
        shop.kill(victims)
        print(f"{numbers.stop} orders, killed {victims}", flush=True)
        # A single broker stays down for the next round, which forces a failover.
        down = victims[1:] if count == 1 else []
        shop.start([name for name in victims if name not in down])
    shop.start(down)
    shop.tidelog("cluster", "status", "--wait=100")
    return requests


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--no-kills", action="store_true", help="run without faults")
    parser.add_argument(
        "--bypass-outbox",
        action="store_true",
        help="use dual_write.py, and succeed only if the audit finds lost events",
    )
    options = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="tidelog-shop-"))
    print(f"seed {options.seed}, in {directory}", flush=True)
    source = directory / "source"
    shutil.copytree(SHOP, source, ignore=shutil.ignore_patterns("shop-data", ".venv"))
    if options.bypass_outbox:
        (source / "store.py").rename(source / "original_store.py")
        shutil.copy(Path(__file__).with_name("dual_write.py"), source / "store.py")
    with closing(Deployment(options.binary.resolve(), source, directory)) as shop:
        shop.open()
        rng = random.Random(options.seed)
        requests = order_and_kill(shop, rng, not options.no_kills)
        until("the shop handles all messages", lambda: audit.is_idle(shop), interval=2)
        checks = audit.invariants(shop, requests) | audit.coverage(requests)
    if options.bypass_outbox:
        print("violated:", [name for name, holds in checks.items() if not holds])
        checks = {"the audit catches the dual write": not checks[audit.PUBLISHED]}
    for name, holds in checks.items():
        print("pass" if holds else "FAIL", name)
    passed = sum(checks.values())
    print(f"{passed} passed, {len(checks) - passed} failed")
    if passed < len(checks):
        return 1
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
