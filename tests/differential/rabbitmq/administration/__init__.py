"""Scripts about users, permissions and what an administrator sets for a virtual host.

Each trial has a virtual host and users of its own, and Tidelog runs with authentication and ACLs.
"""

from .driver import SETTINGS, drive, is_own, wait_for_administrator
from .generator import Generator

__all__ = ["SETTINGS", "Generator", "drive", "is_own", "wait_for_administrator"]
