"""Compares the shop's databases and topics with the requests that it has received."""

import subprocess
import sys
from collections import Counter

from deployment import Deployment
from messages import Message, decode, replay
from orders import PRICES_CENTS
from shop import SERVICES

READERS = {
    "shop.requests": ["orders", "read_model"],
    "shop.timeouts": ["orders"],
    "shop.orders": ["payments", "stock", "read_model"],
    "shop.payments": ["orders"],
    "shop.stock": ["orders"],
    "shop.charges": ["payments"],
}
MONEY = {"ann": 1_000_000, "bob": 1_000_000, "cy": 1000}
STOCK = {"tea": 1000, "cup": 1000, "pot": 100}
PUBLISHED = "the topics have exactly the events that the services have committed"


def distinct(topic: str) -> dict[str, Message]:
    return {message.id: message for message in replay(topic)}


def is_idle(shop: Deployment) -> bool:
    """Whether every message is handled or is a dead letter, whatever the outcomes are."""
    before = [shop.handled(service) for service in SERVICES]
    if any(shop.rows(service, "SELECT * FROM outbox") for service in SERVICES):
        return False
    dead = distinct("shop.failed-charges").keys()
    for topic, readers in READERS.items():
        ids = distinct(topic).keys() - dead
        for service in readers:
            if ids - {id for (id,) in shop.rows(service, "SELECT id FROM inbox")}:
                return False
    return before == [shop.handled(service) for service in SERVICES]


def net(topic: str, done: str, undone: str) -> dict[str, int]:
    """How often each order's step was done and not compensated."""
    counts: Counter[str] = Counter()
    for event in distinct(topic).values():
        counts[event.order] += (event.type == done) - (event.type == undone)
    return {order: count for order, count in counts.items() if count}


def invariants(shop: Deployment, requests: list[Message]) -> dict[str, bool]:
    orders = {request.order: request.data for request in requests}
    events = [decode(it) for (it,) in shop.rows("orders", "SELECT event FROM events")]
    ends = [it for it in events if it.type in ("OrderPaid", "OrderCancelled")]
    paid = {it.order: 1 for it in ends if it.type == "OrderPaid"}
    statuses = {
        it.order: "paid" if it.order in paid else f"cancelled: {it.data['reason']}"
        for it in ends
    }
    money, stock, sales = dict(MONEY), dict(STOCK), Counter[str]()
    for order in (orders[name] for name in paid):
        cents = order["count"] * PRICES_CENTS[order["item"]]
        money[order["customer"]] -= cents
        stock[order["item"]] -= order["count"]
        sales[order["item"]] += cents

    def pairs(database: str, columns: str) -> dict[str, object]:
        return dict(shop.rows(database, f"SELECT {columns}"))

    charged = pairs("payments", "order_id, 1 FROM charges")
    reserved = pairs("stock", "order_id, 1 FROM reservations")
    replied = [it.data["request"] for it in distinct("shop.replies").values()]
    rebuild = [sys.executable, f"{shop.source}/read_model.py", "--rebuild=rebuilt.db"]
    subprocess.run(rebuild, cwd=shop.directory, check=True, timeout=180)
    tables = ["SELECT * FROM orders ORDER BY 1", "SELECT * FROM sales ORDER BY 1"]
    return {
        "every order ends once, as paid or cancelled": (
            sorted(it.order for it in ends) == sorted(orders)
        ),
        "money adds up": (
            pairs("payments", "* FROM accounts") == money and charged == paid
        ),
        "stock adds up": pairs("stock", "* FROM shelves") == stock and reserved == paid,
        "nothing is overdrawn or oversold": min((money | stock).values()) >= 0,
        "every request has one reply": (
            sorted(replied) == sorted(it.id for it in requests)
        ),
        PUBLISHED: (
            distinct("shop.orders") == {it.id: it for it in events}
            and net("shop.payments", "PaymentTaken", "PaymentRefunded") == charged
            and net("shop.stock", "StockReserved", "StockReleased") == reserved
        ),
        "the read model agrees with the orders": (
            pairs("read_model", "id, status FROM orders") == statuses
            and pairs("read_model", "* FROM sales") == sales
        ),
        "the rebuilt read model equals the live one": all(
            shop.rows("rebuilt", it) == shop.rows("read_model", it) for it in tables
        ),
    }


def coverage(requests: list[Message]) -> dict[str, bool]:
    """A shop that cancels everything would keep the invariants, but fails these checks."""
    cards = {request.order: request.data["card"] for request in requests}
    seen: Counter[str] = Counter()
    for topic in ("shop.orders", "shop.payments", "shop.stock", "shop.failed-charges"):
        for message in distinct(topic).values():
            if message.type == "OrderPaid":
                seen[f"paid, {cards[message.order]} card"] += 1
            elif message.type == "Charge":
                seen[f"dead letter, {cards[message.order]} card"] += 1
            elif message.type == "OrderCancelled":
                seen[f"cancelled, {message.data['reason']}"] += 1
            else:
                seen[message.type] += 1
    paths = [
        "paid, good card",
        "paid, flaky card",
        "dead letter, offline card",
        "dead letter, unknown card",
        "cancelled, OutOfStock",
        "cancelled, PaymentDeclined",
        "cancelled, TimedOut",
        "PaymentRefunded",
        "StockReleased",
    ]
    return {f"{path}: {seen[path]} orders": seen[path] > 0 for path in paths}
