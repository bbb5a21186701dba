"""An application that writes without a pause, and a check of its restored file.

`python databases.py MODE FILE MEGABYTES` writes to SQLite. It also runs in a lab's pods.
"""

import random
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

_ROW_BYTES = 2000


def write_sqlite(mode: str, file: str, megabytes: str) -> None:
    """Fill a database, and then number transactions that change random rows. FILE.ready appears in between."""
    database, rows = sqlite3.connect(file), int(megabytes) * 2**20 // _ROW_BYTES
    database.execute(f"pragma journal_mode={mode}")
    if not (ready := Path(f"{file}.ready")).exists():
        with database:
            database.execute("create table accounts (id integer primary key, balance, padding)")
            database.execute("create index balances on accounts (balance)")
            database.execute("create table transfers (id integer primary key, amount)")
            fill = f"insert into accounts values (?, 0, randomblob({_ROW_BYTES}))"
            database.executemany(fill, ((row,) for row in range(rows)))
        ready.touch()
    while True:
        with database:
            amounts = [(random.randrange(1, 10**6), random.randrange(rows)) for _ in range(10)]
            database.executemany("update accounts set balance = balance + ? where id = ?", amounts)
            database.execute("insert into transfers (amount) values (?)", (sum(amount for amount, _ in amounts),))


def sqlite_transactions(file: object) -> int:
    """Return how many transactions a database has. Raises an error unless it is intact, and has just the first ones."""
    with closing(sqlite3.connect(str(file))) as database:
        if (verdict := database.execute("pragma integrity_check(1)").fetchone()[0]) != "ok":
            raise sqlite3.DatabaseError(verdict)
        count, last, total = database.execute("select count(*), max(id), sum(amount) from transfers").fetchone()
        if (last, total) != (count, database.execute("select sum(balance) from accounts").fetchone()[0]):
            raise sqlite3.DatabaseError("it has parts of transactions")
        return count


if __name__ == "__main__":
    write_sqlite(*sys.argv[1:])
