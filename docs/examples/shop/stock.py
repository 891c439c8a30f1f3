"""Reserves the items of an order, and releases them if the order is cancelled."""

from messages import Message
from service import consume, run
from store import Store

SCHEMA = """
CREATE TABLE IF NOT EXISTS shelves (item TEXT PRIMARY KEY, count INTEGER);
CREATE TABLE IF NOT EXISTS reservations (order_id TEXT PRIMARY KEY, item TEXT, count INTEGER);
INSERT OR IGNORE INTO shelves VALUES ('tea', 1000), ('cup', 1000), ('pot', 100);
"""


def reserve(store: Store, order: str, item: str, count: int) -> None:
    take = "UPDATE shelves SET count = count - ? WHERE item = ? AND count >= ?"
    if store.execute(take, [count, item, count]).rowcount:
        store.execute("INSERT INTO reservations VALUES (?, ?, ?)", [order, item, count])
        store.send("shop.stock", Message("StockReserved", order))
    else:
        store.send("shop.stock", Message("OutOfStock", order))


def release(store: Store, order: str) -> None:
    remove = "DELETE FROM reservations WHERE order_id = ? RETURNING count, item"
    for row in store.execute(remove, [order]).fetchall():
        store.execute("UPDATE shelves SET count = count + ? WHERE item = ?", row)
        store.send("shop.stock", Message("StockReleased", order))


def handle(store: Store, event: Message) -> None:
    match event.type:
        case "OrderPlaced":
            reserve(store, event.order, event.data["item"], event.data["count"])
        case "OrderCancelled":
            release(store, event.order)


def main() -> None:
    store = Store("stock.db", SCHEMA)
    run(
        store.relay,
        lambda: consume(store, "shop.stock-service", ["shop.orders"], handle),
    )


if __name__ == "__main__":
    main()
