"""Runs the checks against two queues in memory, one of which has a defect."""

import contextlib
import dataclasses
import tempfile
import unittest
from collections.abc import Callable, Generator
from pathlib import Path
from random import Random

from .checks import Checks
from .comparison import UnstableReference
from .differences import Difference
from .observation import Guarantee, Message, Observation
from .script import Script, parse_script
from .servers import Servers
from .suite import Sides, Suite
from .trial import Disturbed, Driver, Trial

SCRIPT: Script = [{"op": "send", "id": id, "options": {"a": 1}} for id in "abcdef"]


def queue(
    deliver: Callable[[list[str]], list[str]] = list,
    guarantee: Guarantee = Guarantee.ORDER,
    lane: Callable[[str], str] = lambda _: "",
) -> Driver:
    def drive(script: Script, _trial: Trial) -> Generator[Observation, None, None]:
        yield from (Observation() for _ in script)
        delivered = deliver([step["id"] for step in script])
        messages = [Message("q", id, {}, guarantee, lane(id)) for id in delivered]
        yield Observation({}, messages)

    return drive


def without_c(ids: list[str]) -> list[str]:
    return [id for id in ids if id != "c"]


def backwards(ids: list[str]) -> list[str]:
    return ids[::-1]


def excuse_all(
    _steps: Script, _expected: Observation, actual: Observation
) -> Observation:
    return actual


class Fixed(Suite):
    reference = "Peer"

    def generate(self, random: Random) -> Script:
        return SCRIPT

    def start(self, servers: Servers) -> contextlib.AbstractContextManager[Sides]:
        raise NotImplementedError


class Verdicts(unittest.TestCase):
    def setUp(self) -> None:
        self.file = Path(self.enterContext(tempfile.TemporaryDirectory())) / "script"
        self.suite = Fixed()

    def failure(self, reference: Driver, tidelog: Driver) -> str:
        checks = Checks(self.suite, Sides(reference, tidelog))
        return "\n".join(checks.generated(SCRIPT, 60, self.file))

    def example(self, known: Difference, reference: Driver, tidelog: Driver) -> str:
        self.suite.differences = [known]
        return "\n".join(Checks(self.suite, Sides(reference, tidelog)).example(known))

    def test_equal_sides_pass(self) -> None:
        self.assertEqual(self.failure(queue(), queue()), "")

    def test_a_difference_is_shrunk_and_saved(self) -> None:
        self.assertIn("messages of q", self.failure(queue(), queue(without_c)))
        saved = parse_script(self.file.read_text())
        self.assertEqual(saved, [{"op": "send", "id": "c", "options": {}}])

    def test_only_a_guaranteed_order_is_compared(self) -> None:
        self.assertTrue(self.failure(queue(), queue(backwards)))
        unordered = Guarantee.DELIVERY
        sides = queue(list, unordered), queue(backwards, unordered)
        self.assertEqual(self.failure(*sides), "")

    def test_a_rule_excuses_a_kept_message_but_no_loss_or_reordering(self) -> None:
        self.suite.differences = [Difference("all", SCRIPT, excuse_all)]
        self.assertEqual(self.failure(queue(without_c), queue()), "")
        self.assertIn("lost", self.failure(queue(), queue(without_c)))
        self.assertIn("out of order", self.failure(queue(), queue(backwards)))

    def test_only_the_interleaving_of_lanes_can_be_excused(self) -> None:
        reference = queue(lane=lambda id: "high" if id == "c" else "")
        c_first = queue(lambda ids: sorted(ids, key=lambda id: id != "c"))
        known = Difference("a", SCRIPT)
        self.assertIn("messages of q", self.failure(reference, c_first))
        self.assertEqual(self.example(known, reference, c_first), "")
        self.assertIn("out of order", self.example(known, reference, queue(backwards)))

    def test_an_example_must_differ_without_a_loss(self) -> None:
        for known in Difference("a", SCRIPT), Difference("a", SCRIPT, excuse_all):
            self.assertEqual(self.example(known, queue(without_c), queue()), "")
            self.assertIn("no difference", self.example(known, queue(), queue()))
            self.assertIn("lost", self.example(known, queue(), queue(without_c)))

    def test_a_rule_must_explain_its_example(self) -> None:
        known = Difference("a", SCRIPT, lambda _, expected, __: expected)
        self.assertIn("messages of q", self.example(known, queue(without_c), queue()))

    def test_only_a_known_divergence_ends_the_comparison(self) -> None:
        def diverging(
            script: Script, trial: Trial
        ) -> Generator[Observation, None, None]:
            for observation in queue(without_c)(script, trial):
                yield dataclasses.replace(observation, divergence="a")

        self.assertIn("messages of q", self.failure(diverging, queue()))
        self.assertEqual(self.example(Difference("a", SCRIPT), diverging, queue()), "")
        self.assertEqual(self.failure(diverging, queue()), "")

    def test_a_fault_that_occurs_once_fails(self) -> None:
        defects = [without_c]
        rare = queue(lambda ids: defects.pop()(ids) if defects else ids)
        self.assertIn("not regular", self.failure(queue(), rare))

    def test_a_reference_that_had_not_settled_is_run_again(self) -> None:
        defects = [without_c]
        late = queue(lambda ids: defects.pop()(ids) if defects else ids)
        self.assertEqual(self.failure(late, queue()), "")

    def test_a_reference_that_never_repeats_itself_is_an_error(self) -> None:
        counter = iter(range(100))
        with self.assertRaises(UnstableReference):
            self.failure(queue(lambda _: [str(next(counter))]), queue())

    def test_a_disturbed_trial_is_repeated_with_more_patience(self) -> None:
        def slow(script: Script, trial: Trial) -> Generator[Observation, None, None]:
            if trial.patience == 1:
                raise Disturbed
            yield from queue()(script, trial)

        self.assertEqual(self.failure(slow, slow), "")

    def test_an_exception_on_tidelog_is_a_difference(self) -> None:
        broken = queue(lambda ids: [ids[100]])
        self.assertIn("IndexError", self.failure(queue(), broken))
