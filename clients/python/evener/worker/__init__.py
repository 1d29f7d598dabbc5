"""The worker behind `Client.work` and `AsyncClient.work`.

`supervisor` runs a `connection` to each server, in threads of their own, so that heartbeats, `Cancel` and `Extend` pass
even while a handler blocks an event loop. A connection passes each message to `handling`, which starts a job in the
program's runtime. `state` loads the state of a process manager. `declaration` describes the processor to the nodes,
and `cause` a failure. `wrapping` surrounds a handler, and `signals` ends the work.
"""
