"""The checks find each kind of violation, and allow only what is documented."""

import unittest
from dataclasses import replace

from .checks import DOUBLED, LOST, violations
from .evidence import Attempt, Evidence, Input, InputEvent, Ledger, TaskFailure

ACKNOWLEDGED = 100


def signal(run="first", name="x", **fields):
    return InputEvent(name, True, run, "5@1", **fields)


def update(run="first", **fields):
    return InputEvent("x", False, run, "5@1", **fields)


def kinds(evidence):
    return [violation.kind for violation in violations(evidence, schedule_seconds=2)]


def check(surviving, others=(), attempts=1, promise="reported", is_refused=False):
    """The violations for one input with these events."""
    is_signal = all(event.is_signal for event in surviving)
    acknowledged = None if is_refused else ACKNOWLEDGED
    one = Input("x", "ledger", is_signal, acknowledged, is_refused, [Attempt("a", ACKNOWLEDGED, "")] * attempts)
    ledger = Ledger([event.name for event in surviving], [], surviving, list(others))
    return kinds(Evidence(promise, [one], {"ledger": ledger}, {}, set()))


class Inputs(unittest.TestCase):
    def test_an_acknowledged_input_survives_or_is_reported_as_discarded(self):
        self.assertEqual(check([signal()]), [])
        self.assertEqual(check([], [signal(outcome="discarded")]), [])
        for outcome in (None, "pending", "known", "reapplied"):
            self.assertEqual(check([], [signal(outcome=outcome)]), [LOST])

    def test_the_report_does_not_excuse_a_mode_that_loses_nothing(self):
        for promise in ("kept", "replicated"):
            self.assertEqual(check([], [signal(outcome="discarded")], promise=promise), [LOST])

    def test_a_replicated_input_is_not_reapplied_after_its_acknowledgement(self):
        self.assertEqual(check([signal(reapplied=ACKNOWLEDGED - 1)], promise="replicated"), [])
        self.assertEqual(len(check([signal(reapplied=ACKNOWLEDGED + 1)], promise="replicated")), 1)

    def test_a_refused_input_has_no_effect(self):
        self.assertEqual(check([], is_refused=True), [])
        self.assertEqual(check([signal()], is_refused=True), ["a refused input was applied"])

    def test_a_retried_signal_counts_once_in_any_run(self):
        self.assertEqual(check([signal(), signal("next")], attempts=2), [DOUBLED])

    def test_a_retried_update_counts_once_in_any_run(self):
        self.assertEqual(check([update(), update("next")], attempts=2), [DOUBLED])
        self.assertEqual(check([update(), update()], attempts=2), [DOUBLED])


class Workflows(unittest.TestCase):
    def test_a_result_has_the_signals_of_its_history_in_order(self):
        for entries, count in [("xy", 0), ("x", 1), ("xyy", 1), ("xx", 1), ("yx", 1)]:
            ledger = Ledger(list(entries), [], [signal(), signal(name="y")], [])
            self.assertEqual(len(kinds(Evidence("reported", [], {"ledger": ledger}, {}, set()))), count, entries)

    def test_a_worker_may_fail_one_task_after_a_forced_failover(self):
        one = TaskFailure(("ledger", "run"), "NON_DETERMINISTIC_ERROR", "", "worker", 1, 2, has_recovered=True)
        for failures, forced, count in [
            ([one, replace(one, worker="other")], {2}, 0),
            ([one, one], {2}, 1),
            ([one], {11}, 1),
            ([replace(one, first_version=2)], {2}, 1),
            ([replace(one, has_recovered=False)], {2}, 1),
        ]:
            self.assertEqual(len(kinds(Evidence("reported", [], {}, {}, set(), failures, forced))), count, failures)

    def test_a_failed_child_is_reported(self):
        ledgers = {"ledger": Ledger([], ["child"], [], [])}
        for reported, count in [({("child", "run")}, 0), ({("ledger", "run")}, 1)]:
            self.assertEqual(len(kinds(Evidence("reported", [], ledgers, {}, reported))), count)

    def test_a_schedule_time_runs_once_or_is_reported(self):
        first, second, later = ("tick-0", "first"), ("tick-0", "second"), ("tick-later", "run")
        for times, reported, count in [
            ({0: [first], 2: [later]}, set(), 0),
            ({0: [first], 4: [later]}, set(), 1),
            ({0: [first, second]}, set(), 1),
            ({0: [first, second]}, {first}, 0),
        ]:
            self.assertEqual(len(kinds(Evidence("reported", [], {}, {"tick": times}, reported))), count, times)
