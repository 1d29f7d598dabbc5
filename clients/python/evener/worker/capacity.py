"""How many calls a worker offers to make at the same time."""

from dataclasses import dataclass

#: The most slots and credits that a node allows.
CALLS_MAX = 1024
#: The credits of a program that states no limit. One that states fewer wants few unanswered events, and gets no runs.
CREDITS = 16


@dataclass(frozen=True)
class Capacity:
    """The options of `work` that limit calls. Each is None unless the program states it."""

    slots: int | None
    credits: int | None
    concurrency: int | None
    rate_limit: int | None

    def __post_init__(self) -> None:
        if self.slots is not None and (type(self.slots) is not int or not 1 <= self.slots <= CALLS_MAX):
            raise ValueError(f"`slots` is {self.slots!r}: it must be a number from 1 to {CALLS_MAX:,}")
        if self.rate_limit is not None and (type(self.rate_limit) is not int or not 1 <= self.rate_limit < 2**32):
            raise ValueError(f"`rate_limit` is {self.rate_limit!r}: it must be from 1 to 2**32 - 1 calls a second")
        for name, value in ("credits", self.credits), ("concurrency", self.concurrency):
            if value is not None and value < 1:
                raise ValueError(f"`{name}` is {value}: it must be at least 1")

    def offered_credits(self) -> int:
        """Returns the `credits` of the offer: enough for the slots, and no more, because only credits limit retries."""
        return self.credits or min(max(self.slots or CREDITS * (self.concurrency or 1), CREDITS), CALLS_MAX)

    def offered_concurrency(self, *, has_segments: bool) -> int:
        """Returns the `concurrency` of the offer. A program with credits or segments may rely on a segment's order."""
        return self.concurrency or (1 if self.credits or has_segments else 0)
