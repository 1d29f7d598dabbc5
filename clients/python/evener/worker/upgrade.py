"""What becomes of an event whose handler needs a feature that its node lacks."""

from ..error import too_old
from ..once import warn_once
from ..work import Unavailable


def needs_upgrade(action: str, address: str, feature: str) -> Unavailable:
    """Returns the verdict with which the segment waits for an upgrade, and logs it once."""
    why = f"the handler {action}, but {too_old(address, feature)}"
    warn_once((feature, address), why)
    return Unavailable(why)
