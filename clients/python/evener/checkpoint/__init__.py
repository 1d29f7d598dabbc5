"""Checkpoints: a handler's writes are committed together with the progress of its segment.

The node has the rules. `tables` has the statements that it asks for, on the same tables as Rust's `Checkpoint`, and
`checkpoints` runs them in a `transaction`, whose connection comes from the `queue`. `database` chooses a `driver`:
`psycopg`, `asyncpg` or `sqlite`; or `sqlalchemy` or `django`, which build on `orm` and `native`.
"""
