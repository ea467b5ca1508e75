"""Makes the calls of several threads overlap."""

from concurrent.futures import ThreadPoolExecutor
from threading import Barrier, Event


def at_once(*calls):
    """Starts each call in its own thread at the same moment, and returns their results."""
    start = Barrier(len(calls))

    def run(call):
        start.wait()
        return call()

    with ThreadPoolExecutor(len(calls)) as pool:
        return list(pool.map(run, calls))


def during(work, *checks):
    """Runs `work` once. Repeats each check in its own thread meanwhile, and once afterwards."""
    is_done = Event()

    def run_work():
        try:
            work()
        finally:
            is_done.set()

    def repeat(check):
        while not is_done.is_set():
            check()
        check()

    at_once(run_work, *[lambda check=check: repeat(check) for check in checks])
