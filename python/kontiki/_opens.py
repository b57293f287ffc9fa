"""The files that native libraries and child processes read, of which Python is not told.

It is shipped with every job. A function can only find a file by an absolute path, so the client
lists the paths that its code mentions, and inotify reports which files there are read. That
includes the reads of other processes, which at worst makes a resumed job repeat a task. A path can
also come from a task's data, and then counts as read.
"""

import contextlib
import ctypes
import itertools
import os
import pickletools
import re
import select
import struct
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

# The most directories that one process watches.
DIRECTORIES_MAX = 1_000
# The most files that count as read if the data names their directory.
FILES_MAX = 1_000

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


class DataPaths:
    """Finds the absolute paths in a task's data, and reports the files that they name."""

    def __init__(self, report: Callable[[str], None]) -> None:
        self.report = report
        # Most text with slashes, such as the URLs in a log, starts with no directory of this host.
        roots = b"(?:%b)/" % b"|".join(map(re.escape, os.listdir(b"/")))
        self.start = re.compile(b"/" + roots)
        # A leading literal makes the search several times as fast as a leading lookbehind.
        self.path = re.compile(rb'/(?<![\w.]/)%b[^"\t\r\n\0]*' % roots)
        self.directories: set[str] = set()

    def in_text(self, text: bytes) -> None:
        """Takes lines, with or without fields, or JSON Lines."""
        for rest in set(self.path.findall(text)):
            # A space or a comma may be part of the name, or end it.
            fields = re.split(rb"[,;|]", rest)
            for path in {rest, *fields, *re.split(rb"[ ,;|']", rest)}:
                if self.start.match(path):
                    self.add(os.fsdecode(path), may_be_directory=path in fields)

    def in_pickle(self, data: bytes) -> None:
        if self.start.search(data):
            texts = (it for _, it, _ in pickletools.genops(data) if isinstance(it, str))
            self.in_text("\n".join(texts).encode(errors="replace"))

    def in_arrow(self, column: Any) -> None:
        """Takes an array of any type. Only a string that starts with a path counts."""
        import pyarrow as pa

        kind, types = column.type, pa.types
        if types.is_dictionary(kind):
            self.in_arrow(column.dictionary_decode())
        elif types.is_struct(kind):
            for member in column.flatten():
                self.in_arrow(member)
        elif types.is_map(kind):
            self.in_arrow(column.values[column.offsets[0].as_py() : column.offsets[-1].as_py()])
        elif types.is_list(kind) or types.is_large_list(kind) or types.is_fixed_size_list(kind):
            self.in_arrow(column.flatten())
        elif types.is_string_view(kind):
            self.in_arrow(column.cast(pa.large_string()))
        elif kind in (pa.string(), pa.large_string()) and self.may_have_paths(column):
            texts = (it for it in column.to_pylist() if it and it[0] == "/")
            self.in_text("\n".join(texts).encode())

    def may_have_paths(self, strings: Any) -> bool:
        """Reads the buffers, because importing `pyarrow.compute` takes longer than a small task."""
        import numpy as np

        _, offsets, data = strings.buffers()
        if not len(strings) or not data:
            return False
        kind: Any = np.int32 if strings.type == "string" else np.int64
        offsets = np.frombuffer(offsets, kind, strings.offset + len(strings) + 1)[strings.offset :]
        firsts = np.frombuffer(data, np.uint8).take(offsets[:-1], mode="clip")
        return ord("/") in firsts and bool(self.start.search(data, offsets[0], offsets[-1]))

    def add(self, path: str, may_be_directory: bool) -> None:
        if os.path.isfile(path):
            self.report(path)
        elif may_be_directory and path not in self.directories and os.path.isdir(path):
            self.directories.add(path)
            tree = itertools.islice(os.walk(path), DIRECTORIES_MAX)
            files = (os.path.join(parent, it) for parent, _, names in tree for it in names)
            for file in itertools.islice(files, FILES_MAX):
                self.report(file)


def still_open() -> Iterator[str]:
    """The files that this process holds, such as a database, which inotify has yet to report."""
    for number in os.listdir("/proc/self/fd"):
        # That of the listing is closed by now.
        with contextlib.suppress(FileNotFoundError):
            # A link has the permissions with which its file was opened.
            if not os.lstat(f"/proc/self/fd/{number}").st_mode & 0o200:
                yield os.readlink(f"/proc/self/fd/{number}")
