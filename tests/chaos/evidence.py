"""What the clients were told, and what the clusters hold in the end. Times are seconds since the epoch."""

from dataclasses import dataclass, field
from typing import Literal

# A workflow ID and a run ID.
RunKey = tuple[str, str]

# What a mode promises about acknowledged inputs. `reported`: they survive, or the report lists them. `kept`: they
# survive. `replicated`: they survive without reapplication.
Promise = Literal["reported", "kept", "replicated"]


@dataclass
class Attempt:
    cluster: str
    ended: float
    response: str


@dataclass
class Input:
    """A signal or an update. Its name is its argument, and also its request ID or update ID."""

    name: str
    ledger: str
    is_signal: bool
    # When a call first succeeded.
    acknowledged: float | None = None
    # No call can have had an effect.
    is_refused: bool = False
    attempts: list[Attempt] = field(default_factory=list)


@dataclass
class InputEvent:
    """An event that records an input."""

    name: str
    is_signal: bool
    run_id: str
    # The event ID and version, as `3@1`.
    event: str
    # When the input was reapplied to this run, if it was.
    reapplied: float | None = None
    # What the conflict report says about the event, if it lists it.
    outcome: str | None = None


@dataclass
class Ledger:
    # From the workflow's result.
    entries: list[str]
    failed_children: list[str]
    # What the workflow received in the surviving chain of runs, in order.
    surviving: list[InputEvent]
    # All other events with inputs: those of losing branches and runs, and updates that were never accepted.
    others: list[InputEvent]


@dataclass
class TaskFailure:
    """A workflow task that failed."""

    run: RunKey
    cause: str
    message: str
    worker: str
    # The failover versions of the run's first event and of the failure.
    first_version: int
    version: int
    # Whether a later task of the run completed.
    has_recovered: bool


@dataclass
class Evidence:
    promise: Promise
    inputs: list[Input]
    ledgers: dict[str, Ledger]
    # The runs that each schedule has started, by their nominal time.
    schedules: dict[str, dict[int, list[RunKey]]]
    # The runs in the conflict report.
    reported: set[RunKey]
    task_failures: list[TaskFailure] = field(default_factory=list)
    # The failover versions that the namespace reached by other than a graceful failover.
    forced_versions: set[int] = field(default_factory=set)


@dataclass(frozen=True)
class Violation:
    kind: str
    # An input, a workflow or a server.
    subject: str
    details: str = ""
