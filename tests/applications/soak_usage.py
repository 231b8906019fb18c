"""Records the memory, threads, open files and disk space of the soak test's processes, and checks that they level off."""

import contextlib
import os
import re
import threading
from collections import defaultdict
from pathlib import Path

from soak_deployment import BUCKET, GATEWAYS, NODES, Deployment

SAMPLE_SECONDS = 2
MIB = 1 << 20

# A peak may grow by this factor, plus this many MiB, threads or files, between the second quarter and the last one.
# The first quarter is left out, because the data and the backups are still accumulating.
GROWTH_MAX = 1.15
SLACK = 4


def folder_mib(folder: Path) -> float:
    total = 0
    for parent, folders, names in os.walk(folder):
        # MinIO keeps deleted objects and its own metadata there.
        folders[:] = [it for it in folders if it != ".minio.sys"]
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += Path(parent, name).stat().st_blocks * 512
    return total / MIB


def process_usage(pid: int) -> dict[str, float]:
    """Returns nothing for a process that has exited. Mapped files do not count as memory, since they can be evicted."""
    with contextlib.suppress(OSError, KeyError):
        status = dict(re.findall(r"(\w+):\s+(\d+)", Path(f"/proc/{pid}/status").read_text()))
        files = len(os.listdir(f"/proc/{pid}/fd"))
        return {"memory, MiB": int(status["RssAnon"]) / 1024, "threads": int(status["Threads"]), "open files": files}
    return {}


class Usage:
    """Samples in the background. It keeps only peaks, because memory and disk use fall at each snapshot."""

    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        self.quarter = 0
        self.peaks: dict[str, list[float]] = defaultdict(lambda: [0.0] * 4)
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.sample, daemon=True)
        self.thread.start()

    def sample(self) -> None:
        while not self.stopping.wait(SAMPLE_SECONDS):
            values = {f"{name}: disk, MiB": folder_mib(self.deployment.folder / name) for name in [*NODES, BUCKET]}
            for name in [*NODES, *GATEWAYS]:
                values |= {f"{name}: {what}": it for what, it in process_usage(self.deployment.processes[name].pid).items()}
            for series, value in values.items():
                peaks = self.peaks[series]
                peaks[self.quarter] = max(peaks[self.quarter], value)

    def finish(self) -> list[str]:
        """Prints the peaks, and returns a violation for each that has kept growing."""
        assert self.thread.is_alive(), "the sampler has failed"
        self.stopping.set()
        self.thread.join()
        print(f"\n{'peak in each quarter':28}" + "".join(f"{quarter:8}" for quarter in range(1, 5)))
        for series, peaks in sorted(self.peaks.items()):
            print(f"{series:28}" + "".join(f"{peak:8.0f}" for peak in peaks))
        return [f"{series} has kept growing" for series, peaks in self.peaks.items() if peaks[3] > GROWTH_MAX * peaks[1] + SLACK]
