"""The table of .ci/source-keys agrees with the paths that the sources name.

These checks find literal paths and imports. A path that a program computes needs its entry by hand.
"""

import os
import re
import runpy
import subprocess
import unittest
from fnmatch import fnmatchcase
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
SCRIPT = runpy.run_path(str(CHECKOUT / ".ci/source-keys"))
readers, depends = SCRIPT["readers"], SCRIPT["depends"]


def output(*command):
    return subprocess.check_output(command, cwd=CHECKOUT, text=True).splitlines()


FILES = [it for it in output("git", "ls-files") if (CHECKOUT / it).is_file()]
PARTS = {it.partition(":")[0] for it in output(".ci/full", "--list", "release")}


def texts(pattern):
    for path in FILES:
        if re.fullmatch(pattern, path):
            yield path, (CHECKOUT / path).read_text()


def runners(path):
    """The first part of the longest pattern that matches a file of a harness, or else all parts."""
    patterns = [it for it in SCRIPT["READERS"] if fnmatchcase(path, it)]
    if not patterns:
        return PARTS
    return set(SCRIPT["READERS"][max(patterns, key=len)].split()[:1])


class Readers(unittest.TestCase):
    def assert_counts(self, path, parts, user):
        missing = {part for part in parts if not depends(part, path)}
        with self.subTest(f"{user} uses {path}"):
            self.assertEqual(missing, set(), "add these parts in .ci/source-keys")

    def test_the_table_names_existing_files_and_parts(self):
        for pattern, parts in SCRIPT["READERS"].items():
            self.assertTrue(any(fnmatchcase(it, pattern) for it in FILES), pattern)
            self.assertLessEqual(set(parts.split()), PARTS)

    def test_a_file_that_rust_includes_counts_where_it_is_compiled(self):
        include = r'(?:include(?:_str|_bytes)?!\(\s*|#\[path = )"([^"]+)"'
        for user, text in texts(r".*\.rs"):
            for match in re.finditer(include, text):
                path = os.path.normpath(Path(user).parent / match[1])
                is_test = re.search(r"tests(/|\.rs)|fuzz_checks", user)
                is_test = is_test or "#[cfg(test)]" in text[: match.start()]
                compilers = set(SCRIPT["RUST_TESTS"].split()) if is_test else PARTS
                self.assert_counts(path, readers(user) or compilers, user)

    def test_a_page_that_a_cluster_test_opens_counts_for_it(self):
        for user, text in texts(r"cli/tests/.*\.rs"):
            for path in re.findall(r'"(?:\.\./)?(docs/[\w/.-]+|README.md)"', text):
                self.assert_counts(path, readers(user), user)

    def test_a_file_that_a_harness_names_counts_for_its_parts(self):
        named = r"""(?:["']|\$REPO/)((?:docs|tests|jepsen)/[\w/.-]+\.\w+)["' ]"""
        for user, text in texts(r"tests/(?!ci/|released/).*\.(py|sh|mjs)"):
            paths = re.findall(named, text)
            # These packages are imported from the directory tests/.
            for module in re.findall(
                r"(?m)^from ((?:bench|differential)\.[\w.]+)", text
            ):
                paths.append(f"tests/{module.replace('.', '/')}/__init__.py")
            for path in paths:
                self.assert_counts(path, runners(user), user)

    def test_the_packaged_files_count_for_the_packages(self):
        contents = (CHECKOUT / "deploy/packages/contents.py").read_text()
        patterns = re.search(r"(?s)\nDOCS = \((.*?)\)", contents)[1]
        for pattern in re.findall(r'"(.*)"', patterns):
            self.assert_counts(pattern, set(SCRIPT["PACKAGES"].split()), "A package")
