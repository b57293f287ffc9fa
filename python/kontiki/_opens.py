"""The files that native libraries and child processes read, of which Python is not told.

It is shipped with every job. A function can only find a file by an absolute path, so the client
lists the paths that its code mentions, and inotify reports which files there are read. That
includes the reads of other processes, which at worst makes a resumed job repeat a task.
"""

import contextlib
import ctypes
import os
import select
import struct
import threading
import time
from collections.abc import Callable, Iterator

# The most directories that one process watches.
DIRECTORIES_MAX = 1_000

_CLOSE_NOWRITE, _OVERFLOW, _IS_DIRECTORY = 0x10, 0x4000, 0x40000000
_EVENT = struct.Struct("iIII")
# People read and change these while a job runs. Imported modules are compared in another way.
_NOT_DATA = (".py", ".pyc", ".ipynb", ".log", ".out", ".err")


class Opens:
    """Follows the reads of the files whose paths start with one of some prefixes."""

    def __init__(self, prefixes: list[str], is_ignored: Callable[[str], bool]) -> None:
        self.prefixes, self.is_ignored = tuple(prefixes), is_ignored
        self.lock = threading.Lock()
        # The files that were read since the last `take`, and the time of that.
        self.read: set[str] = set()
        self.taken_ns = time.time_ns()
        self.directories: dict[int, list[str]] = {}
        libc = ctypes.CDLL(None)
        self.events: int = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        # The system's limits on instances, watches and queued events can make it miss a read.
        self.is_complete = self.events >= 0
        if not self.is_complete:
            return
        for directory in self.walk():
            watch = libc.inotify_add_watch(self.events, os.fsencode(directory), _CLOSE_NOWRITE)
            self.is_complete &= watch >= 0
            self.directories.setdefault(watch, []).append(directory)
        threading.Thread(target=self.follow, daemon=True).start()

    def walk(self) -> Iterator[str]:
        """The readable directories that can hold such files, the nearest first."""
        found = list(dict.fromkeys(map(os.path.dirname, self.prefixes)))
        seen = set(found)
        for directory in found:
            try:
                with os.scandir(directory) as entries:
                    inner = [it.path for it in entries if it.is_dir() and it.name[0] != "."]
            except OSError:
                continue
            yield directory
            for path in sorted(set(inner) - seen):
                if len(found) < DIRECTORIES_MAX and self.covers(os.path.join(path, "")):
                    found.append(path)
                    seen.add(path)

    def covers(self, path: str) -> bool:
        return path.startswith(self.prefixes) and not self.is_ignored(path)

    def follow(self) -> None:
        ready = select.poll()
        ready.register(self.events, select.POLLIN)
        while ready.poll():
            self.drain()

    def drain(self) -> None:
        with self.lock, contextlib.suppress(BlockingIOError):
            while data := os.read(self.events, 64 << 10):
                at = 0
                while at < len(data):
                    watch, mask, _, length = _EVENT.unpack_from(data, at)
                    at += _EVENT.size + length
                    name = os.fsdecode(data[at - length : at].rstrip(b"\0"))
                    self.is_complete &= not mask & _OVERFLOW
                    if name and not mask & _IS_DIRECTORY and not name.endswith(_NOT_DATA):
                        self.read.update(os.path.join(it, name) for it in self.directories[watch])

    def take(self) -> tuple[list[str], int]:
        """The files that were read since the last call, and the time of that call."""
        now = time.time_ns()
        if self.events >= 0:
            self.drain()
        with self.lock:
            read, since = self.read, self.taken_ns
            self.read, self.taken_ns = set(), now
        return list(filter(self.covers, read)), since


def still_open() -> Iterator[str]:
    """The files that this process holds, such as a database, which inotify has yet to report."""
    for number in os.listdir("/proc/self/fd"):
        # That of the listing is closed by now.
        with contextlib.suppress(FileNotFoundError):
            # A link has the permissions with which its file was opened.
            if not os.lstat(f"/proc/self/fd/{number}").st_mode & 0o200:
                yield os.readlink(f"/proc/self/fd/{number}")
