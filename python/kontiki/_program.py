"""Finding the `kontiki` program."""

import functools
import os
import shutil
from importlib import metadata
from pathlib import Path


class KontikiError(RuntimeError):
    """The `kontiki` program is missing or has failed."""


def program() -> Path:
    """Returns the program: `KONTIKI_PROGRAM`, else this package's own, else the one on `PATH`."""
    found = os.environ.get("KONTIKI_PROGRAM") or _installed() or shutil.which("kontiki")
    if not found:
        raise KontikiError("cannot find the kontiki program: install the wheel again")
    # A name without a directory is looked up on `PATH`.
    return Path(shutil.which(found) or found)


@functools.cache
def _installed() -> str | None:
    try:
        files = metadata.files("kontiki") or []
    except metadata.PackageNotFoundError:
        return None
    paths = (Path(file.locate()).resolve() for file in files if file.name == "kontiki")
    return next((str(path) for path in paths if path.is_file()), None)
