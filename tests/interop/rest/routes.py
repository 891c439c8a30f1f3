"""Finds the HTTP routes in the Rust sources, and decides which of them are Tidelog's own.

The sources declare a route in one of three ways:
- an axum router has `.route("/path", get(handler))`;
- a front end matches the method and the path's segments, as in `("GET", ["topics", topic]) =>`;
- an adapter compares the path with a constant whose name ends in `PATH`.

A route is Tidelog's own unless routes.toml lists it, so a new route fails the test until it is described or listed.
"""

import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
SOURCE_DIRECTORIES = ["broker", "cli/src", "frontends"]
METHODS = "get|head|post|put|patch|delete|options|any"

TEST_MODULE = re.compile(
    r"^#\[cfg\(test\)\]\nmod \w+ \{.*?^\}", re.MULTILINE | re.DOTALL
)
ROUTER_CALL = re.compile(r"\.(?:route|route_service|nest|nest_service)\(")
MATCH_ARM = re.compile(
    r'\(\s*((?:"[A-Z]+"(?:\s*\|\s*)?)+|_|method),\s*((?:\[[^\]]*\](?:\s*\|\s*)?)+),?\s*\)\s*(?:=>|if\b)'
)
PATH_CONSTANT = re.compile(r'const \w*PATH: &str =\s*"(/[^"]*)"')


def without_names(path: str) -> str:
    """Replaces each parameter with `{}`, because the sources and the description may name it differently."""
    return re.sub(r"\{[^}]*\}", "{}", path)


def arguments(source: str, start: int) -> str:
    """Returns the text from `start` to the parenthesis that closes the call."""
    depth = 1
    for end in range(start, len(source)):
        depth += {"(": 1, ")": -1}.get(source[end], 0)
        if depth == 0:
            return source[start:end]
    raise ValueError(f"a call is not closed: {source[start : start + 80]}")


def router_routes(source: str) -> Iterator[tuple[str, str]]:
    """Yields the routes of axum routers. A path that is not a literal is yielded as its expression."""
    if "axum::" not in source:
        return
    for call in ROUTER_CALL.finditer(source):
        path, _, handlers = arguments(source, call.end()).partition(",")
        # Without handlers or with other arguments, the call is some other function named `route`.
        methods = re.findall(rf"\b({METHODS})\(", handlers)
        if not methods and (call[0] != ".route(" or path.strip().startswith('"')):
            methods = ["any"]
        for method in methods:
            yield method.upper(), without_names(path.strip().strip('"'))


def pattern_paths(pattern: str) -> list[str]:
    """Returns the paths that a slice pattern matches. `..` stands for any further segments."""
    paths = [""]
    for segment in filter(None, map(str.strip, pattern.split(","))):
        names = re.findall(r'"([^"]*)"', segment) or [".." if ".." in segment else "{}"]
        paths = [f"{path}/{name}" for path in paths for name in names]
    return paths


def matched_routes(source: str) -> Iterator[tuple[str, str]]:
    for methods, patterns in MATCH_ARM.findall(source):
        for method in re.findall(r"[A-Z]+", methods) or ["ANY"]:
            for pattern in re.findall(r"\[([^\]]*)\]", patterns):
                for path in pattern_paths(pattern):
                    yield method, path


def modules(repository: Path) -> Iterator[tuple[str, str]]:
    """Yields the name and the source of each module of the product, without its tests."""
    for directory in SOURCE_DIRECTORIES:
        for file in sorted((repository / directory).rglob("*.rs")):
            name = file.relative_to(repository).with_suffix("")
            if "tests" not in name.parts:
                source = TEST_MODULE.sub("", file.read_text())
                yield name.as_posix().removesuffix("/mod"), source


def module_routes(name: str, source: str) -> Iterator[tuple[str, str]]:
    yield from router_routes(source)
    if "axum::" in source or name.startswith(
        ("frontends/rest/", "frontends/registry/")
    ):
        yield from matched_routes(source)
    # The broker's own constants are paths that it requests from others.
    if name.startswith("frontends/"):
        yield from (("GET", path) for path in PATH_CONSTANT.findall(source))


def own_routes(repository: Path) -> dict[str, str]:
    """Maps each route of Tidelog's own, such as `GET /webhooks/{}`, to the module that declares it."""
    rules = tomllib.loads((HERE / "routes.toml").read_text())
    excluded = {
        (name, route) for name, routes in rules["excluded"].items() for route in routes
    }
    routes, unused = {}, set(excluded)
    for name, source in modules(repository):
        if name.startswith(tuple(rules["excluded_directories"])):
            continue
        for method, path in module_routes(name, source):
            route = f"{method} {rules['prefixes'].get(name, '')}{path}".strip()
            unused.discard((name, route))
            if (name, route) not in excluded:
                routes[route] = name
    if unused:
        raise AssertionError(
            f"routes.toml lists routes that the sources lack: {sorted(unused)}"
        )
    return routes
