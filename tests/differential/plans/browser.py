"""Reads the console's pages as a user does: their text, their notice and their forms."""

import http.client
from contextlib import closing
from dataclasses import dataclass, field
from html.parser import HTMLParser
from urllib.parse import urlencode, urljoin

from ..framework.servers import HOST
from ..teams.cluster import PASSWORD

Fields = list[tuple[str, str]]
BLOCKS = {"p", "li", "h1", "h2", "tr", "div", "label", "dt", "form"}


@dataclass
class Form:
    action: str
    hidden: Fields = field(default_factory=list)
    asks_for_name: bool = False
    has_button: bool = False


class Page(HTMLParser):
    """`text` has one line for each block. `prose` is the same without tables and forms."""

    def __init__(self, status: int, path: str, html: str) -> None:
        super().__init__()
        self.status, self.path, self.html = status, path, html
        self.text = self.prose = self.failure = self.success = self.summary = ""
        self.forms: list[Form] = []
        self._open: set[str] = set()
        self._role = ""
        self.feed(html[html.find("<main") :])

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        found = {name: value or "" for name, value in attrs}
        if tag in BLOCKS:
            self.text, self.prose = f"{self.text}\n", f"{self.prose}\n"
        if tag == "p":
            self._role = f"{found.get('role', '')} {found.get('class', '')}"
        if tag == "table":
            self._open.add(tag)
        if tag == "form" and found.get("method") == "post":
            self._open.add(tag)
            self.forms.append(Form(urljoin(self.path, found.get("action", ""))))
        if tag == "input":
            self.text += f" {found.get('value') or found.get('placeholder', '')}"
        if "form" not in self._open:
            return
        form = self.forms[-1]
        form.has_button |= tag == "button" and "formmethod" not in found
        if found.get("type") == "hidden":
            form.hidden.append((found["name"], found.get("value", "")))
        elif tag == "input":
            form.asks_for_name |= found["name"] == "name"

    def handle_endtag(self, tag: str) -> None:
        self._open.discard(tag)
        if tag == "p":
            self._role = ""
        if tag in ("td", "th"):
            self.text += " "

    def handle_data(self, data: str) -> None:
        data = data.replace("\n", " ")
        self.text += data
        if not self._open:
            self.prose += data
        if self._role.startswith("alert"):
            self.failure += data
        elif self._role == "status notice good":
            self.success += data
        elif self._role.startswith("status"):
            self.summary += data

    def confirmation(self) -> Form | None:
        return next((form for form in self.forms if form.has_button), None)


class Browser:
    def __init__(self, port: int, user: str) -> None:
        self.port, self.cookie = port, ""
        login = [("name", user), ("password", PASSWORD), ("next", "/ui/jump")]
        self.post("/ui/login", login)
        assert self.cookie, f"{user} cannot log in"

    def get(self, path: str, **query: object) -> Page:
        return self._request("GET", f"{path}?{urlencode(query)}" if query else path, "")

    def post(self, path: str, fields: Fields) -> Page:
        return self._request("POST", path, urlencode(fields))

    def submit(self, form: Form, name: str) -> Page:
        typed = [("name", name)] if form.asks_for_name else []
        return self.post(form.action, form.hidden + typed)

    def _request(self, method: str, path: str, body: str) -> Page:
        headers = {
            "Cookie": self.cookie,
            "Origin": f"http://{HOST}:{self.port}",
            "Content-Type": "application/x-www-form-urlencoded",
        }
        with closing(http.client.HTTPConnection(HOST, self.port, 120)) as connection:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            html = response.read().decode()
        self.cookie = response.getheader("Set-Cookie", self.cookie).split(";")[0]
        if location := response.getheader("Location"):
            return self._request("GET", location, "")
        return Page(response.status, path, html)
