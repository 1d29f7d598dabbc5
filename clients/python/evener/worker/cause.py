"""The cause of a failure, as a node keeps it: a line with the message and the type, and then the stack trace."""

import os
import re
import traceback
from itertools import dropwhile
from traceback import FrameSummary

#: The bytes of a cause that a node keeps.
CAUSE_BYTES_MAX = 1024
#: The bytes of the message, if a trace follows.
MESSAGE_BYTES_MAX = 512

_OWN_FOLDER = os.path.dirname(os.path.dirname(__file__)) + os.sep
_STANDARD_FOLDER = os.path.dirname(traceback.__file__) + os.sep
_INSTALLED = re.compile(r".*[/\\](?:site|dist)-packages[/\\][^/\\]+")


def with_trace(error: BaseException, message: str | None = None) -> str:
    """Describes an exception with as many frames as fit. Those of the program have priority over those of libraries."""
    frames = _frames(error)
    bytes_max = MESSAGE_BYTES_MAX if frames else CAUSE_BYTES_MAX
    message = cut(_summary(error, bytes_max) if message is None else message, bytes_max)
    # The program may be installed too: its package is that of the handler.
    handlers = next((package for frame in frames if (package := _package(frame)) != _STANDARD_FOLDER), None)
    inward = range(len(frames))
    programs = [index for index in inward if _package(frames[index]) in (None, handlers)]
    shown: dict[int, str] = {}
    for index in dict.fromkeys([*programs[-1:], *programs[:1], *reversed(programs), *reversed(inward)]):
        frame = frames[index]
        source = f"\n    {cut(frame.line, 120)}" if frame.line else ""
        text = f'\n  File "{frame.filename}", line {frame.lineno}, in {frame.name}{source}'
        if shown and len(_encoded("".join([message, text, *shown.values()]))) > CAUSE_BYTES_MAX:
            break
        shown[index] = text
    return cut(message + "".join(text for _, text in sorted(shown.items())))


def cut(text: str, bytes_max: int = CAUSE_BYTES_MAX) -> str:
    """Returns as much of a text as fits."""
    return _encoded(text)[:bytes_max].decode(errors="ignore")


def _frames(error: BaseException) -> list[FrameSummary]:
    """Returns the frames of an exception and then those of its causes, each once, without those of this package."""
    # The frames before the handler's are those of this package and, for an `async` handler in a thread, of asyncio.
    frames = list(dropwhile(_is_runner, traceback.extract_tb(error.__traceback__)))
    seen = {id(error)}
    while (inner := _inner(error)) is not None and id(inner) not in seen:
        error = inner
        seen.add(id(error))
        frames += traceback.extract_tb(error.__traceback__)
    return list({(it.filename, it.lineno): it for it in frames if not it.filename.startswith(_OWN_FOLDER)}.values())


def _is_runner(frame: FrameSummary) -> bool:
    return frame.filename.startswith((_OWN_FOLDER, f"{_STANDARD_FOLDER}asyncio{os.sep}"))


def _inner(error: BaseException) -> BaseException | None:
    """Returns the cause of an exception, or the first member of a group."""
    return error.exceptions[0] if isinstance(error, BaseExceptionGroup) else error.__cause__


def _package(frame: FrameSummary) -> str | None:
    """Returns the folder of the installed package or the standard library that a frame belongs to."""
    if installed := _INSTALLED.match(frame.filename):
        return installed[0]
    is_built_in = frame.filename.startswith((_STANDARD_FOLDER, "<frozen")) or frame.filename.endswith(".pyx")
    return _STANDARD_FOLDER if is_built_in else None


def _encoded(text: str) -> bytes:
    # Protobuf refuses lone surrogates, which JSON may have.
    return text.encode("utf-8", "replace")


def _summary(error: BaseException, bytes_max: int) -> str:
    """Describes an exception and its cause in one line."""
    inner = _inner(error)
    # The message of a group only counts its members.
    while isinstance(inner, BaseExceptionGroup):
        inner = inner.exceptions[0]
    cause = "" if inner is None else f", caused by {_describe(inner, bytes_max // 2)}"
    return _describe(error, bytes_max - len(_encoded(cause))) + cause


def _describe(error: BaseException, bytes_max: int) -> str:
    """Returns `message (Type)`, or the type if there is no message. A long message is cut, so that the type fits."""
    kind = type(error).__name__
    try:
        message = " ".join(filter(None, map(str.strip, str(error).splitlines())))
    except Exception:
        return kind
    suffix = f" ({kind})"
    return cut(message, max(bytes_max - len(_encoded(suffix)), 0)) + suffix if message else kind
