"""What the programs of all jobs share: frames, reports, errors, and a resident process's tasks.

It is shipped with every job. `docs/internals/mapreduce-data.md` describes the frames.
"""

import functools
import io
import json
import os
import struct
import sys
import traceback
from collections.abc import Callable, Iterator
from typing import IO, Any

Frames = Iterator[tuple[int, bytes]]

HEADER = struct.Struct("<QQ")
# The number of the frames before and after each task's input, and after its output.
TASK_BOUNDARY = 2**64 - 1
# The usual limit on a frame's content. The engine takes at most 64 MiB.
FRAME_BYTES = 4 << 20
# In an attempt's directory: a JSON line for each record that was left out.
REJECTED = "rejected.jsonl"

_OWN_MODULES = ("kontiki_", "kontiki._", "__main__")


def read_frames(source: IO[bytes]) -> Frames:
    """The frames up to the end of the task or file."""
    while header := source.read(HEADER.size):
        number, length = HEADER.unpack(header)
        if number == TASK_BOUNDARY and not length:
            return
        yield number, source.read(length)


def write_frame(out: IO[bytes], number: int, data: Any) -> None:
    out.write(HEADER.pack(number, len(data)))
    out.write(data)


def tasks(
    source: IO[bytes], out: IO[bytes], end: Callable[[str], None]
) -> Iterator[tuple[dict[str, Any], Frames]]:
    """Each task's description and input. Its output ends when the caller asks for the next.

    Before that, `end` gets the directory of its attempt.
    """
    for _, description in read_frames(source):
        task, frames = json.loads(description), read_frames(source)
        os.environ.update(task["env"])
        yield task, frames
        for _ in frames:
            pass
        end(task["directory"])
        sys.stdout.flush()
        sys.stderr.flush()
        write_frame(out, TASK_BOUNDARY, b"")
        out.flush()


class InputFile(io.RawIOBase):
    """The contents of frames, as one file."""

    def __init__(self, frames: Frames) -> None:
        self.frames, self.rest = frames, memoryview(b"")

    def readinto(self, buffer: Any) -> int:
        self.rest = self.rest or memoryview(next(self.frames, (0, b""))[1])
        count = min(len(buffer), len(self.rest))
        buffer[:count], self.rest = self.rest[:count], self.rest[count:]
        return count

    def readable(self) -> bool:
        return True


class OutputFile(io.RawIOBase):
    """A file that is written as frames."""

    def __init__(self, out: IO[bytes]) -> None:
        self.out, self.size = out, 0

    def write(self, data: Any) -> int:
        for start in range(0, len(data), FRAME_BYTES):
            write_frame(self.out, 0, data[start : start + FRAME_BYTES])
        self.size += len(data)
        return len(data)

    def writable(self) -> bool:
        return True


def report(status: str) -> None:
    os.write(2, f"reporter:status:{status}\n".encode())


def explained(error: BaseException) -> traceback.TracebackException:
    """An error with only the user's frames."""
    modules = (it for name, it in list(sys.modules.items()) if name.startswith(_OWN_MODULES))
    own = {getattr(it, "__file__", None) for it in modules}
    first = traceback.TracebackException.from_exception(error)
    link: traceback.TracebackException | None = first
    while link is not None:
        link.stack[:] = [frame for frame in link.stack if frame.filename not in own]
        link = link.__cause__ or link.__context__
    return first


class Rejections:
    """The records of a task on which the mapper has failed twice, if the job may skip some."""

    def __init__(self) -> None:
        self.allowed = int(os.environ.get("mapreduce_job_skip_max", 0))  # noqa: SIM112
        self.lines: list[str] = []

    def add(self, record: Any, error: Exception) -> None:
        if len(self.lines) >= self.allowed:
            raise RuntimeError(
                f"more than {self.allowed} bad records, of which the last was {record!r:.500}:"
                " allow more with --skip-bad-records"
            ) from error
        text = "".join(explained(error).format()).strip()[-2_000:]
        # The engine's JSON has no lone surrogates.
        text = text.encode(errors="backslashreplace").decode()
        self.lines.append(json.dumps({"record": f"{record!r:.500}", "error": text}) + "\n")

    def end_task(self, attempt: str) -> None:
        if self.lines:
            with open(os.path.join(attempt, REJECTED), "a") as file:
                file.writelines(self.lines)
        self.lines.clear()


def is_class(function: Any) -> bool:
    """Whether this is a class of callable objects, perhaps with arguments in a `partial`."""
    function = function.func if isinstance(function, functools.partial) else function
    return isinstance(function, type) and any("__call__" in vars(it) for it in function.__mro__)


def built(function: Any) -> Any:
    """The function itself or, for a class, its one instance in this process."""
    return _instance(function) if is_class(function) else function


@functools.cache
def _instance(function: Any) -> Any:
    report("building a function")
    return function()
