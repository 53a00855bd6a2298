"""Compares the SDK with its last release, on the embedded store. `make python-bench` runs it.

Each measurement is a process of its own, which runs benchmark_worker.py with one of the two versions.
"""

import statistics
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from harness import ENV, ROOT, SOURCE, Server, extract_release

ROUNDS = 7
SECONDS = 2
# The client, its callers, and the least ratio to the release's rate.
RATES = [("Client", 1, 0.95), ("AsyncClient", 1, 0.95), ("Client", 8, 0.95), ("Client", 64, 1), ("AsyncClient", 256, 5)]
BURST, PAUSE_MAX = 30_000, 0.1


def measure(server, source, *arguments):
    env = ENV | {"WARIFU_URL": server.url, "WARIFU_API_KEY": server.key, "PYTHONPATH": str(source)}
    command = [sys.executable, Path(__file__).with_name("benchmark_worker.py"), *map(str, arguments)]
    return [float(figure) for figure in subprocess.check_output(command, env=env, timeout=600).split()]


def compare_rates(server, released):
    print(f"{'client':12} {'callers':>7} {'events/s':>9} {'released':>9} {'ratio':>6}  range")
    for client, callers, target in RATES:
        sources, rates = [ROOT / SOURCE, released], {ROOT / SOURCE: [], released: []}
        for _ in range(ROUNDS):
            sources.reverse()  # neither version always goes first
            for source in sources:
                rates[source] += measure(server, source, client, callers, SECONDS)
        new, old = rates.values()
        ratios = [a / b for a, b in zip(new, old, strict=True)]
        ratio = statistics.median(ratios)
        medians = f"{statistics.median(new):9.0f} {statistics.median(old):9.0f}"
        print(f"{client:12} {callers:7} {medians} {ratio:6.2f}  {min(ratios):.2f}-{max(ratios):.2f}", flush=True)
        if ratio < target:
            yield f"{client} with {callers} callers is below {target} times the released rate"


def compare_pauses(server):
    rounds = [[measure(server, ROOT / SOURCE, kind, BURST) for kind in ("burst", "bare burst")] for _ in range(ROUNDS)]
    (pause, seconds), (bare, _) = (map(statistics.median, zip(*side, strict=True)) for side in zip(*rounds, strict=True))
    print(f"A burst of {BURST} events took {seconds:.1f} s.")
    print(f"The loop's longest pause was {pause * 1e3:.0f} ms, and {bare * 1e3:.0f} ms without Warifu.")
    if pause - bare > PAUSE_MAX:
        yield f"the burst adds more than {PAUSE_MAX} s to the longest pause"


def main():
    with TemporaryDirectory() as directory:
        server = Server(Path(directory))
        try:
            missed = [*compare_rates(server, extract_release(Path(directory, "released"))), *compare_pauses(server)]
        finally:
            server.kill()
    sys.exit("\n".join(missed) or None)


if __name__ == "__main__":
    main()
