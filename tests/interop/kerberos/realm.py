"""A Kerberos realm in the current directory, with MIT's KDC on 127.0.0.1."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))
from launcher.waiting import retry

AES_TYPES = [
    "aes256-cts-hmac-sha1-96",
    "aes128-cts-hmac-sha1-96",
    "aes256-cts-hmac-sha384-192",
    "aes128-cts-hmac-sha256-128",
]


class CommandError(Exception):
    pass


def execute(*command: str | Path, text: str = "") -> str:
    done = subprocess.run(
        command, input=text, capture_output=True, text=True, timeout=120, check=False
    )
    if done.returncode:
        raise CommandError(done.stdout[-1000:] + done.stderr[-2000:])
    return done.stdout


eventually = partial(
    retry, seconds=100, interval=0.1, tolerate=(CommandError, AssertionError)
)


def kadmin(words: str) -> None:
    execute("kadmin.local", *words.split())


def new_key(principal: str, keytab: str, encryption: str = AES_TYPES[0]) -> None:
    """Replaces the principal's key. Its tickets and their session keys get this encryption type."""
    kadmin(f"ktadd -k {keytab} -e {encryption}:normal {principal}")
    kadmin(f"setstr {principal} session_enctypes {encryption}")


def kinit(principal: str = "ann") -> None:
    """Also discards the tickets for services."""
    execute("kinit", "-kt", "users.keytab", principal)


@contextmanager
def running_realm(port: int) -> Iterator[None]:
    here, address = Path.cwd(), f"127.0.0.1:{port}"
    config = here / "krb5.conf"
    config.write_text(f"""[libdefaults]
default_realm = TIDELOG.TEST
dns_lookup_kdc = false
dns_lookup_realm = false
dns_uri_lookup = false
dns_canonicalize_hostname = false
qualify_shortname = ""
rdns = false
allow_rc4 = true
permitted_enctypes = {" ".join(AES_TYPES)} arcfour-hmac
[realms]
TIDELOG.TEST = {{
  kdc = {address}
  kdc_listen = {address}
  kdc_tcp_listen = {address}
  database_name = {here}/principals
  key_stash_file = {here}/stash
}}
[domain_realm]
localhost = TIDELOG.TEST
[logging]
default = FILE:{here}/kdc.log
""")
    os.environ.update(
        KRB5_CONFIG=str(config),
        KRB5_KDC_PROFILE=str(config),
        KRB5CCNAME=f"FILE:{here}/tickets",
        PATH=os.environ["PATH"] + ":/usr/sbin",
    )
    execute("kdb5_util", "create", "-s", "-P", "a master password")
    for keytab, principals in {
        "users.keytab": ["ann", "billing/host1", "stranger/host1"],
        "broker.keytab": ["kafka/localhost", "HTTP/localhost"],
    }.items():
        for principal in principals:
            kadmin(f"addprinc -randkey {principal}")
            new_key(principal, keytab)
    with subprocess.Popen(["krb5kdc", "-n"]) as kdc:
        try:
            eventually(kinit)
            yield
        finally:
            kdc.kill()
