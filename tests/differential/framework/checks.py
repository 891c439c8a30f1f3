"""The checks of a suite. Each returns the lines that describe its failure, or none."""

import dataclasses
from dataclasses import dataclass
from pathlib import Path

from .comparison import (
    DEADLINE_SECONDS,
    Comparison,
    Mismatch,
    Outcome,
    to_json,
    violation,
)
from .differences import Difference, disagreements, parse_list
from .script import Script, format_script
from .shrinker import Map, shrink
from .suite import Sides, Suite

PAGES = Path(__file__).resolve().parents[3] / "docs/reference"
# Each failing candidate of the shrinker, and each example, waits this long for an observation that never comes.
SHORT_DEADLINE_SECONDS = 1.5


def check_tables(suite: Suite) -> list[str]:
    entries = []
    for page in suite.pages:
        try:
            entries += parse_list((PAGES / page).read_text(), suite.reference)
        except ValueError as error:
            return [f"docs/reference/{page}: {error}"]
    return disagreements(entries, suite.differences)


@dataclass(frozen=True)
class Checks:
    suite: Suite
    sides: Sides
    # Runs the shrinker's candidates.
    map_all: Map = map

    def example(self, difference: Difference) -> list[str]:
        """The difference still exists, its rule explains it, and it is neither a loss nor a reordering."""
        script = difference.example
        comparison = self._comparison(without=difference)
        outcome = dataclasses.replace(comparison, runs_to_end=True).confirmed(script)
        if not outcome.mismatch:
            return ["The example shows no difference. Remove it from the list."]
        if crash := next((o for o in outcome.actual if "exception" in o.facts), None):
            return [f"The driver failed on Tidelog: {crash.facts['exception']}"]
        if not difference.missing_feature and (broken := violation(outcome)):
            return [f"{broken}, which no known difference can excuse."]
        if difference.rule:
            return self._describe(script, self._comparison().confirmed(script))
        return []

    def generated(self, script: Script, shrink_seconds: float, file: Path) -> list[str]:
        """Both sides agree. Otherwise the script is shrunk and saved in `file`."""
        outcome = self._comparison().confirmed(script)
        if not self._describe(script, outcome):
            return []
        notes = []
        if outcome.mismatch and shrink_seconds:
            short = self._shrink(script, outcome.mismatch, shrink_seconds)
            repeated = self._comparison().confirmed(short)
            if repeated.mismatch:
                # Shrinking can lead from a rare difference to an unrelated one.
                first = outcome.mismatch.describe(self.suite.reference)
                if first != repeated.mismatch.describe(self.suite.reference):
                    step = outcome.mismatch.index + 1
                    notes += [f"Before shrinking, after step {step}:", *first]
                script, outcome = short, repeated
            else:
                notes.append("The script is not shrunk: the difference is not regular.")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(format_script(script))
        return [*self._describe(script, outcome), *notes, f"--replay {file}"]

    def replay(self, script: Script) -> list[str]:
        """Like `generated`, but prints the reference's observations and does not shrink."""
        outcome = self._comparison().confirmed(script)
        for index, observation in enumerate(outcome.expected):
            print(to_json(script[index]) if index < len(script) else "at the end")
            for name, value in observation.entries().items():
                print(f"    {name}: {to_json(value)}")
        if len(outcome.expected) < len(script):
            print("The next step provokes a known difference, so the comparison ends.")
        return self._describe(script, outcome)

    def _comparison(self, without: Difference | None = None) -> Comparison:
        known = [d for d in self.suite.differences if d is not without]
        return Comparison(
            self.sides,
            rules=[d.rule for d in known if d.rule],
            deadline_seconds=2 * SHORT_DEADLINE_SECONDS
            if without
            else DEADLINE_SECONDS,
            divergences={d.name for d in known},
        )

    def _shrink(self, script: Script, mismatch: Mismatch, seconds: float) -> Script:
        comparison = dataclasses.replace(
            self._comparison(), deadline_seconds=SHORT_DEADLINE_SECONDS
        )

        def fails(candidate: Script) -> bool:
            if not self.suite.admits(candidate):
                return False
            try:
                return comparison.once(candidate).mismatch is not None
            except Exception:  # noqa: BLE001
                # The reference's driver cannot run this candidate.
                return False

        script = script[: mismatch.index + 1]
        return shrink(script, fails, self.suite.simplify, seconds, self.map_all)

    def _describe(self, script: Script, outcome: Outcome) -> list[str]:
        if mismatch := outcome.mismatch:
            is_final = mismatch.index >= len(script)
            return [
                *format_script(script[: mismatch.index + 1]).splitlines(),
                "At the end:" if is_final else "After the last of these steps:",
                *mismatch.describe(self.suite.reference),
            ]
        if broken := violation(outcome):
            steps = format_script(script).splitlines()
            return [*steps, f"{broken}, which no known difference can excuse."]
        return []
