"""Charges the customer's account, and refunds it if the order is cancelled."""

from messages import Message
from service import PermanentError, TemporaryError, consume, run, work
from store import Store

SCHEMA = """
CREATE TABLE IF NOT EXISTS accounts (customer TEXT PRIMARY KEY, cents INTEGER);
CREATE TABLE IF NOT EXISTS charges (order_id TEXT PRIMARY KEY, customer TEXT, cents INTEGER);
CREATE TABLE IF NOT EXISTS cancelled (order_id TEXT PRIMARY KEY);
INSERT OR IGNORE INTO accounts VALUES ('ann', 1000000), ('bob', 1000000), ('cy', 1000);
"""

failed_once: set[str] = set()


def verify_card(order: str, card: str) -> None:
    """Stands for a call to an unreliable provider. The card's name selects the fault."""
    if card == "flaky" and order not in failed_once:
        failed_once.add(order)
        raise TemporaryError("the provider is busy")
    if card == "offline":
        raise TemporaryError("the provider does not respond")
    if card not in ("good", "flaky"):
        raise PermanentError(f"no provider supports the card {card!r} of {order}")


def charge(store: Store, job: Message) -> None:
    order, customer, cents = job.order, job.data["customer"], job.data["cents"]
    # A retried or redriven job can arrive after the cancellation.
    if store.execute("SELECT 1 FROM cancelled WHERE order_id = ?", [order]).fetchone():
        return
    verify_card(order, job.data["card"])
    debit = "UPDATE accounts SET cents = cents - ? WHERE customer = ? AND cents >= ?"
    if store.execute(debit, [cents, customer, cents]).rowcount:
        store.execute("INSERT INTO charges VALUES (?, ?, ?)", [order, customer, cents])
        store.send("shop.payments", Message("PaymentTaken", order))
    else:
        store.send("shop.payments", Message("PaymentDeclined", order))


def refund(store: Store, order: str) -> None:
    store.execute("INSERT INTO cancelled VALUES (?)", [order])
    remove = "DELETE FROM charges WHERE order_id = ? RETURNING cents, customer"
    for row in store.execute(remove, [order]).fetchall():
        store.execute("UPDATE accounts SET cents = cents + ? WHERE customer = ?", row)
        store.send("shop.payments", Message("PaymentRefunded", order))


def handle(store: Store, event: Message) -> None:
    match event.type:
        case "OrderPlaced":
            store.send("shop.charges", Message("Charge", event.order, event.data))
        case "OrderCancelled":
            refund(store, event.order)


def main() -> None:
    store = Store("payments.db", SCHEMA)
    run(
        store.relay,
        lambda: consume(store, "shop.payment-service", ["shop.orders"], handle),
        lambda: work(store, "shop.charges", charge),
    )


if __name__ == "__main__":
    main()
