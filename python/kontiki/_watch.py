"""What a task's functions use besides their input: modules, files, and the working directory.

It is shipped with every job. After each task it refuses a result that would be wrong or incomplete,
and tells the engine which files the result depends on.
"""

import contextlib
import fnmatch
import hashlib
import json
import os
import site
import stat
import sys
import sysconfig
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING or __package__:
    from ._opens import DataPaths, Opens, still_open
else:
    from kontiki_opens import DataPaths, Opens, still_open

# In an attempt's directory: a JSON line with the path, size and time of each file that was read.
OPENED = "opened.jsonl"

_SYSTEM = ("/proc/", "/sys/", "/dev/fd/", "/dev/std")
_WRITES = os.O_WRONLY | os.O_RDWR
# The size and time of a file whose version is unknown. No resumed job finds that unchanged.
_UNKNOWN = (0, 0)
# Functions that name more input files than this have a list of them, and no lookup table.
_NAMED_INPUTS_MAX = 1_000


def installed_directories() -> tuple[str, ...]:
    """The prefixes of the files of Python and its packages."""
    paths = [sysconfig.get_path("stdlib"), *site.getsitepackages(), site.getusersitepackages()]
    return tuple(os.path.join(path, "") for path in paths)


def is_installed(path: str, directories: tuple[str, ...]) -> bool:
    return path.startswith(directories) or f"{os.sep}site-packages{os.sep}" in path


def digest(path: str) -> str:
    with open(path, "rb") as file:
        return hashlib.sha256(file.read()).hexdigest()


class Watch:
    """Follows one process from before it loads the job's functions."""

    def __init__(self, job: dict[str, Any], stage: str) -> None:
        self.directory = os.getcwd()
        self.shipped = set(os.listdir())
        # The user's modules that have not been compared yet, as they were when the job started.
        self.modules: dict[str, str] = job["modules"]
        self.read: dict[str, tuple[int, int]] = {}
        self.written: set[str] = set()
        self.has_output: bool = job["has_output"]
        # The files that the current task's data names. Later tasks do not depend on them.
        self.named: dict[str, tuple[int, int]] = {}
        self.data_paths = DataPaths(self.note_named) if self.has_output else None
        if self.has_output:
            # The second parent is the worker's directory for this job.
            own = os.path.join(os.path.dirname(os.path.dirname(self.directory)), "")
            self.ignored = (*_SYSTEM, own, *installed_directories())
            # The engine reads these itself, and knows which tasks they belong to.
            self.patterns = ["*/_kontiki/*", *job["engine_paths"]]
            prefixes = job["mentioned_paths"][stage]
            self.opens = Opens(prefixes, self.is_engines) if prefixes else None
            # A function's reads of an input cannot be told from the engine's.
            for path in [it for it in prefixes if self.is_engines(it)][:_NAMED_INPUTS_MAX]:
                self.note(path)
            sys.addaudithook(self.observe)

    def is_engines(self, path: str) -> bool:
        is_match = any(fnmatch.fnmatchcase(path, it) for it in self.patterns)
        return is_match or is_installed(path, self.ignored)

    def observe(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open" and not isinstance(arguments[0], int):
            path = os.path.abspath(os.fsdecode(arguments[0]))
            if arguments[2] & _WRITES:
                self.written.add(path)
            elif "__pycache__" not in path:
                self.note(path)
        elif event == "sqlite3.connect" and isinstance(arguments[0], str | os.PathLike):
            self.note(
                os.path.abspath(os.fsdecode(arguments[0]).removeprefix("file:").split("?")[0])
            )

    def note(self, path: str, opened_after_ns: int | None = None) -> None:
        if path in self.read or is_installed(path, self.ignored):
            return
        # The function itself gets the error of a file that cannot be opened.
        with contextlib.suppress(OSError, ValueError):
            found = os.stat(path)
            if stat.S_ISREG(found.st_mode):
                is_newer = opened_after_ns is not None and found.st_ctime_ns >= opened_after_ns
                self.read[path] = _UNKNOWN if is_newer else (found.st_size, found.st_mtime_ns)

    def note_named(self, path: str) -> None:
        if path not in self.named and not is_installed(path, self.ignored):
            # The function itself gets the error of a file that cannot be opened.
            with contextlib.suppress(OSError):
                found = os.stat(path)
                self.named[path] = found.st_size, found.st_mtime_ns

    def note_native_reads(self) -> None:
        paths, since = self.opens.take() if self.opens else ([], None)
        held = (it for it in still_open() if it.startswith("/") and not self.is_engines(it))
        for path in [*paths, *held]:
            self.note(path, since)
        if self.opens and not self.opens.is_complete:
            self.read["/"] = _UNKNOWN

    def check_modules(self) -> None:
        """Refuses a module that other tasks of the job may have loaded in another version."""
        for module in list(sys.modules.values()):
            # Asking a lazy module for an attribute would load it.
            path = getattr(module, "__dict__", {}).get("__file__")
            if not isinstance(path, str):
                continue
            if (expected := self.modules.pop(path, None)) and digest(path) != expected:
                raise RuntimeError(
                    f"{path} was edited during the job: run the job again, or pass the module in"
                    " files=, which gives every worker one version"
                )
            if self.has_output:
                self.note(path)

    def end_task(self, attempt: str) -> None:
        self.check_modules()
        created = set(os.listdir(self.directory)) - self.shipped - {"__pycache__"}
        if lost := sorted(name for name in created if not name.startswith(".")):
            raise RuntimeError(
                f"a function wrote {lost[0]!r} into its working directory, which ends with the job:"
                " write to an absolute path, or use tempfile for scratch files"
            )
        if self.data_paths:
            self.note_native_reads()
            self.data_paths.directories.clear()
        read, self.named = self.named | self.read, {}
        # What the functions have written themselves, or deleted, is their own state.
        needed = [it for it in read if it not in self.written and os.path.exists(it)]
        if needed:
            with open(os.path.join(attempt, OPENED), "a") as file:
                file.writelines(json.dumps([path, *read[path]]) + "\n" for path in needed)
