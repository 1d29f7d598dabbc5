"""The cause of a failure, as a node keeps it: a line with the message, and then the stack trace."""

from __future__ import annotations

import os
import traceback

#: The bytes of a cause that a node keeps.
CAUSE_BYTES_MAX = 1024
#: The bytes of the message, if a trace follows.
MESSAGE_BYTES_MAX = 512

_OWN_FOLDER = os.path.dirname(os.path.dirname(__file__)) + os.sep


def with_trace(error: BaseException) -> str:
    """Describes an exception, with as many of its innermost frames as fit."""
    message = _describe(error)
    if error.__cause__ is not None:
        message += f", caused by {_describe(error.__cause__)}"
    frames = traceback.extract_tb(error.__traceback__)
    # The frames before the handler's are those of this package and, for an `async` handler in a thread, of asyncio.
    own = [index for index, frame in enumerate(frames) if frame.filename.startswith(_OWN_FOLDER)]
    first = max((index for index in own if frames[index].name in ("call", "resolved")), default=0)
    theirs = [frame for index, frame in enumerate(frames) if index > first and index not in own]
    message = cut(message, MESSAGE_BYTES_MAX if theirs else CAUSE_BYTES_MAX)
    trace = ""
    for frame in reversed(theirs):
        source = f"\n    {cut(frame.line, 120)}" if frame.line else ""
        longer = f'\n  File "{frame.filename}", line {frame.lineno}, in {frame.name}{source}{trace}'
        if trace and len(_encoded(message + longer)) > CAUSE_BYTES_MAX:
            break
        trace = longer
    return cut(message + trace)


def cut(text: str, bytes_max: int = CAUSE_BYTES_MAX) -> str:
    """Returns as much of a text as fits."""
    return _encoded(text)[:bytes_max].decode(errors="ignore")


def _encoded(text: str) -> bytes:
    # Protobuf refuses lone surrogates, which JSON may have.
    return text.encode("utf-8", "replace")


def _describe(error: BaseException) -> str:
    try:
        return " ".join(line.strip() for line in repr(error).splitlines())
    except Exception:
        return type(error).__name__
