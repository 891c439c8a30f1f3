"""Runs three brokers and the shop until Ctrl-C. Any options go to `tidelog dev`."""

import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

HERE = Path(__file__).resolve().parent
DATA = Path("shop-data")
SERVICES = ["orders", "payments", "stock", "read_model"]


def start(name: str) -> subprocess.Popen[bytes]:
    service = subprocess.Popen([sys.executable, HERE / f"{name}.py"], cwd=DATA)
    print(f"started {name} with pid {service.pid}", flush=True)
    return service


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    DATA.mkdir(exist_ok=True)
    options = [f"--data={DATA}/brokers", f"--apply={HERE}/shop.toml", *sys.argv[1:]]
    cluster = subprocess.Popen(["tidelog", "dev", *options], stdout=subprocess.PIPE)
    services: dict[str, subprocess.Popen[bytes]] = {}
    try:
        for line in cluster.stdout or []:
            if line.startswith(b"ready: bootstrap"):
                os.environ["TIDELOG_BOOTSTRAP"] = line.split()[-1].decode()
                break
        else:
            sys.exit("the brokers did not start")
        while cluster.poll() is None:
            for name in SERVICES:
                if name not in services or services[name].poll() is not None:
                    services[name] = start(name)
            time.sleep(1)
    finally:
        for process in [*services.values(), cluster]:
            process.terminate()
            process.wait()


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        main()
