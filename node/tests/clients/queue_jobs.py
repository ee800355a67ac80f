"""What the programs for Celery and RQ share. `check_queue` in it/clients.rs has the protocol."""

import os
import time
from pathlib import Path

URL = f"redis://127.0.0.1:{os.environ['PORT']}"


def record(number):
    Path(f"done/{number}").touch()


def shout(word):
    return word.upper()


def fail_once():
    if not Path("failed").exists():
        Path("failed").touch()
        raise RuntimeError("the first attempt fails")
    return "retried"


def add_until_over(add):
    added = 0
    while not Path("over").exists():
        added += 1
        add(added)
        time.sleep(0.02)
    Path("added").write_text(str(added))
