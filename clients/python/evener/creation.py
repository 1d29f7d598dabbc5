"""Creating the processor that a program works for."""

from __future__ import annotations

import inspect
import threading
from collections.abc import Mapping
from typing import Any

from .api import Admin
from .error import EvenerError
from .servers import Server

UNKNOWN_PROCESSOR, EXISTS = "EV0300", "EV0301"


class Creation:
    """Creates a processor that is missing at the start. One that an operator deletes later stays deleted."""

    def __init__(self, admin: Admin, name: str, create: Mapping[str, Any] | bool):
        self._admin, self._name, self._is_wanted = admin, name, create is not False
        self._options: dict[str, Any] = {**({} if isinstance(create, bool) else create), "remote": True}
        # An unknown option is refused even if the processor exists.
        inspect.signature(admin.processor_create).bind(name, **self._options)
        self._lock = threading.Lock()
        self._repeated: set[Server] = set()
        self.has_existed = False

    def resolve(self, server: Server, error: Exception) -> Exception | None:
        """Returns what remains of a server's refusal: None if the offer should be repeated at once."""
        is_missing = isinstance(error, EvenerError) and error.code == UNKNOWN_PROCESSOR
        with self._lock:
            if not is_missing or not self._is_wanted or server in self._repeated:
                return error
            try:
                if not self.has_existed:
                    self._admin.processor_create(self._name, **self._options)
            except EvenerError as refused:
                if refused.code != EXISTS:
                    return refused
            self.has_existed = True
            self._repeated.add(server)
            return None
