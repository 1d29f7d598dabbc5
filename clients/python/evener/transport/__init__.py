"""gRPC over HTTP/2, without threads between a caller and its socket.

`session` has the protocol without I/O, `dial` opens a socket for it, and `channel` has the rules of calls. `blocking`
and `aio` move the bytes. Of grpcio, only the types of errors are used, because programs catch them.
"""
