"""A fork server for local batch tasks, which would each spend 0.4 s importing their libraries.

A resident process lasts for one stage of one job, so each slot would pay that twice for every job.
The client starts it with its first job and keeps it for later ones. It never loads a job's code, so
no state passes between jobs. A worker runs `_stub.py`, whose pipes and process group the forked
task takes over. If the server is gone, the stub becomes an ordinary task.
"""

import atexit
import faulthandler
import gc
import importlib
import marshal
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import traceback
from pathlib import Path
from typing import NoReturn

from . import _task

IDLE_SECONDS = 300
_START = f"import sys; sys.path[:] = sys.argv[3:]; from {__name__} import serve; serve()"


class Server:
    """The client's handle. The server is replaced when anything that affects imports changes."""

    def __init__(self) -> None:
        self.forget()
        os.register_at_fork(after_in_child=self.forget)
        atexit.register(self.stop)

    def forget(self) -> None:
        self.lock = threading.Lock()
        self.process: subprocess.Popen[bytes] | None = None
        self.settings: object = None
        self.address = ""

    def interpreter(self, path: list[str], env: dict[str, str], has_duckdb: bool) -> list[str]:
        """The command that takes the place of `python` in a task's command line."""
        env = {**os.environ, **env}
        with self.lock:
            is_running = self.process is not None and self.process.poll() is None
            if not is_running or self.settings != (path, env, has_duckdb):
                self.stop()
                self.start(["duckdb" * has_duckdb, *path], env)
                self.settings = (path, env, has_duckdb)
            if self.process is None:
                return [sys.executable]
            return [sys.executable, "-S", str(Path(__file__).with_name("_stub.py")), self.address]

    def start(self, arguments: list[str], env: dict[str, str]) -> None:
        # Only this user can enter the directory, and so connect.
        directory = tempfile.mkdtemp(prefix="kontiki-")
        self.address = os.path.join(directory, "socket")
        with socket.socket(socket.AF_UNIX) as listener:
            try:
                listener.bind(self.address)
            except OSError:
                # The path is too long, or the file system has no sockets.
                os.rmdir(directory)
                return
            listener.listen()
            self.process = subprocess.Popen(
                [sys.executable, "-c", _START, str(listener.fileno()), *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                # If an import fails, an ordinary task repeats and reports it.
                stderr=subprocess.DEVNULL,
                pass_fds=[listener.fileno()],
                cwd="/",
                env=env,
            )

    def stop(self) -> None:
        """Running tasks continue."""
        if self.process is not None:
            with self.process:
                self.process.kill()
            self.process = None
            # An idle server has removed it.
            shutil.rmtree(os.path.dirname(self.address), ignore_errors=True)


SERVER = Server()


def serve() -> None:
    """Forks tasks until the client exits or leaves the server idle."""
    # Ctrl-C is for the client.
    os.setpgid(0, 0)
    gc.disable()
    listener = socket.socket(fileno=int(sys.argv[1]))
    sys.modules["kontiki_batches"] = importlib.import_module("._batches", __package__)
    importlib.import_module("pyarrow.csv")
    importlib.import_module("pyarrow.json")
    # The first cast builds a table of kernels, which every task then inherits.
    importlib.import_module("pyarrow").nulls(1).cast("double")
    if sys.argv[2]:
        _open_duckdb()
    # A task's collector would otherwise copy the pages of all these objects.
    gc.freeze()
    gc.enable()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    events = select.poll()
    for source in (sys.stdin, listener):
        events.register(source, select.POLLIN)
    while events.poll(IDLE_SECONDS * 1000) == [(listener.fileno(), select.POLLIN)]:
        with listener.accept()[0] as stub:
            if os.fork() == 0:
                listener.close()
                _run_task(stub)
    shutil.rmtree(os.path.dirname(listener.getsockname()))


def _open_duckdb() -> None:
    """Opens the default connection, unless it needs threads, which a fork would lose."""
    import duckdb

    from ._batches import configure_duckdb

    threads = os.listdir("/proc/self/task")
    configure_duckdb()
    # The first query builds the parser's tables.
    duckdb.sql("select sum(range) from range(2) where range > 0 group by all").fetchall()
    if os.listdir("/proc/self/task") != threads:
        duckdb.default_connection().close()


def _run_task(stub: socket.socket) -> NoReturn:
    try:
        _take_over(stub)
        stub.sendall(b".")
        status = 0
        try:
            _task.main()
        except SystemExit:
            # The task has explained its error.
            status = 1
        except BaseException:
            traceback.print_exc()
            status = 1
        sys.stdout.flush()
        sys.stderr.flush()
        stub.sendall(bytes([status]))
    finally:
        os._exit(0)


def _take_over(stub: socket.socket) -> None:
    pipes = socket.recv_fds(stub, 1, 3)[1]
    with stub.makefile("rb") as request:
        sys.argv, env, directory, group = marshal.loads(request.read())
    # The worker cancels a task by killing this group.
    os.setpgid(0, group)
    for number, pipe in enumerate(pipes):
        os.dup2(pipe, number)
        os.close(pipe)
    os.chdir(directory)
    sys.path.insert(0, directory)
    os.environ.update(env)
    # Unlike `random`, NumPy does not reseed its global generator after a fork.
    if numpy_random := sys.modules.get("numpy.random"):
        numpy_random.seed()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    faulthandler.enable()
