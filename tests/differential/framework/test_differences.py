import unittest

from .differences import Difference, Entry, disagreements, parse_list

HEADING = "## Known differences from Peer\n\n"


class Parsing(unittest.TestCase):
    def test_only_the_section_of_the_reference_is_read(self) -> None:
        page = (
            "## Limits\n\n- A frame has 4 KiB.\n\n"
            f"{HEADING}An introduction.\n\n"
            "- **Keeps** it. *Reason:* Safer. <!-- one -->\n\n"
            "### A subsection\n\n"
            "- Waits for\n  a while.\n  *Reason:* Simpler.\n  <!-- qos-2 -->\n\n"
            f"{HEADING.replace('Peer', 'Other')}"
            "- Differs. *Reason:* Faster. <!-- three -->\n"
        )
        self.assertEqual(
            parse_list(page, "Peer"),
            [
                Entry("one", "**Keeps** it.", "Safer."),
                Entry("qos-2", "Waits for a while.", "Simpler."),
            ],
        )

    def test_a_malformed_entry_is_an_error(self) -> None:
        for entry in (
            "- Differs. *Reason:* <!-- one -->",
            "- Differs. <!-- one -->",
            "- *Reason:* Safer. <!-- one -->",
            "- Differs. *Reason:* Safer.",
            "- Differs. *Reason:* Safer. <!-- One two -->",
            "- Differs. *Reason:* Safer. <!-- one --> More.",
            "- Differs. *Reason:* Safer. <!-- one --> <!-- two -->",
            "- Differs. <!-- hidden --> *Reason:* Safer. <!-- one -->",
            "Differs. *Reason:* Safer. <!-- one -->",
            "* Differs.",
            "1. Differs.",
            "| `one` | Differs. | Safer. |",
        ):
            with self.subTest(entry), self.assertRaises(ValueError):
                parse_list(HEADING + entry, "Peer")


class Agreement(unittest.TestCase):
    entry = Entry("one", "Differs.", "Safer.")
    known = Difference("one", [])

    def test_equal_names_agree(self) -> None:
        self.assertEqual(disagreements([self.entry], [self.known]), [])

    def test_each_side_must_have_each_name_once(self) -> None:
        for entries, known, error in (
            (1, 0, "does not know"),
            (0, 1, "not listed"),
            (2, 1, "listed twice"),
            (1, 2, "defines `one` twice"),
        ):
            [found] = disagreements([self.entry] * entries, [self.known] * known)
            self.assertIn(error, found)

    def test_the_list_discloses_a_missing_feature(self) -> None:
        entry = Entry("one", "Differs.", "Not implemented yet.")
        missing = Difference("one", [], missing_feature=True)
        self.assertEqual(disagreements([entry], [missing]), [])
        self.assertTrue(disagreements([self.entry], [missing]))
        self.assertTrue(disagreements([entry], [self.known]))

    def test_a_missing_feature_has_no_rule(self) -> None:
        entry = Entry("one", "Differs.", "Not implemented yet.")
        missing = Difference("one", [], lambda _, __, actual: actual, True)
        self.assertTrue(disagreements([entry], [missing]))
