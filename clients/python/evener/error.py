"""The errors of the servers."""

from .v1 import evener_pb2 as pb


class EvenerError(Exception):
    """An error of the server, or of the connection to it: `code` is explained by `evener explain CODE`."""

    #: Whether an earlier attempt at the call may have taken effect.
    _follows_unknown = False

    def __init__(self, error: pb.Error):
        super().__init__(f"{error.message} ({error.code}); {error.hint}")
        self.code = error.code
        self.hint = error.hint
        kind = getattr(error, "class")
        self.is_conflict = kind == pb.Error.CLASS_CONFLICT
        #: Whether the same request may succeed later.
        self.is_temporary = kind in (pb.Error.CLASS_OVERLOADED, pb.Error.CLASS_UNKNOWN)
        self.retry_after = error.retry_after_ms / 1000 if error.HasField("retry_after_ms") else None


class ErasedError(EvenerError):
    """A read, a decision or a repeated append has reached the erased event at `position`."""

    def __init__(self, error: pb.Error):
        super().__init__(error)
        self.position: int = error.conflict.position


def error_of(error: pb.Error) -> EvenerError:
    """Returns the exception for an error of a server."""
    return ErasedError(error) if error.code in ("EV0111", "EV0112") else EvenerError(error)


def failure(code: str, kind: str, message: str, hint: str, retry_after_ms: int | None = None) -> EvenerError:
    """Returns an error of a class such as `invalid`."""
    number = dict(pb.Error.Class.items()).get(f"CLASS_{kind.upper()}")
    error = pb.Error(code=code, message=message, hint=hint, retry_after_ms=retry_after_ms, **{"class": number})
    return EvenerError(error)
