"""Serializing a job's functions, and the fingerprint that tells whether they have changed."""

import ast
import dis
import functools
import hashlib
import io
import os
import re
import site
import sys
import sysconfig
from collections.abc import Callable, Iterator
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.util import find_spec
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

import cloudpickle

_CACHED: Any = type(functools.cache(print))
# cloudpickle gives each class that it copies a random ID.
_CLASS_ID = re.compile("[0-9a-f]{32}")


class _Pickler(cloudpickle.Pickler):
    """Also copies a script's `functools.cache` functions, which workers cannot import."""

    def reducer_override(self, value: Any) -> Any:
        if not isinstance(value, _CACHED) or not (
            value.__module__ == "__main__" or "<" in getattr(value, "__qualname__", "")
        ):
            return super().reducer_override(value)

        # A local function is copied too, so workers need not have this package.
        def cached(function: Callable[..., Any], parameters: dict[str, Any]) -> Any:
            return functools.lru_cache(**parameters)(function)

        return cached, (value.__wrapped__, value.cache_parameters())


def dumps(functions: Any) -> bytes:
    file = io.BytesIO()
    _Pickler(file).dump(functions)
    return file.getvalue()


class _Describer(_Pickler):
    """Writes bytes that are equal in every process, and collects the modules that they name."""

    def __init__(self, file: io.BytesIO, modules: set[str]) -> None:
        super().__init__(file)
        self.modules = modules

    def persistent_id(self, value: Any) -> Any:
        if type(value) in (set, frozenset):
            # Their order depends on the process's hash seed.
            return type(value).__name__, sorted(_describe(it, self.modules) for it in value)
        if isinstance(value, CodeType):
            imports = (it for it in dis.get_instructions(value) if it.opname == "IMPORT_NAME")
            self.modules.update(it.argval for it in imports)
            # Without the file and lines, which a comment or another notebook session changes.
            names = value.co_names, value.co_varnames, value.co_freevars, value.co_cellvars
            counts = value.co_argcount, value.co_posonlyargcount, value.co_kwonlyargcount
            handlers = getattr(value, "co_exceptiontable", b"")
            return value.co_code, value.co_consts, value.co_flags, names, counts, handlers
        if isinstance(value, ModuleType):
            self.modules.add(value.__name__)
        elif callable(value) and isinstance(module := getattr(value, "__module__", None), str):
            self.modules.add(module)
        return None

    def reducer_override(self, value: Any) -> Any:
        reduced = super().reducer_override(value)
        if isinstance(value, type) and isinstance(reduced, tuple):
            stable = (it for it in reduced[1] if not (type(it) is str and _CLASS_ID.fullmatch(it)))
            return reduced[0], tuple(stable), *reduced[2:]
        return reduced


def _describe(value: Any, modules: set[str]) -> bytes:
    if type(value) in (str, int, bytes):
        return repr(value).encode()
    file = io.BytesIO()
    _Describer(file, modules).dump(value)
    return file.getvalue()


def _imports(source: bytes) -> Iterator[str]:
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield node.module


def _module_files(name: str) -> tuple[list[Path], bool]:
    """The files that identify a top-level module, and whether they are the user's own."""
    if name == "__main__" or not name:
        return [], False
    loaded = sys.modules.get(name)
    spec = getattr(loaded, "__spec__", None) if loaded else find_spec(name)
    if spec is None:
        return [], False
    origin = [Path(spec.origin)] if spec.has_location and spec.origin else []
    folders = [Path(it) for it in spec.submodule_search_locations or ()]
    installed = [sysconfig.get_path("stdlib"), *site.getsitepackages(), site.getusersitepackages()]
    if all(
        "site-packages" in path.parts or any(map(path.is_relative_to, installed))
        for path in origin + folders
    ):
        return origin + folders, False
    suffixes = (".py", *EXTENSION_SUFFIXES)
    inner = (it for folder in folders for it in folder.rglob("*") if it.name.endswith(suffixes))
    return sorted({*origin, *inner}), True


def fingerprint(value: Any) -> str | None:
    """A digest of functions, the values that they capture and the modules that they import.

    The user's modules count by their contents, with all that they import in turn, and installed
    ones by the time of their installation. None if there is no reliable digest.
    """
    modules: set[str] = set()
    files: dict[str, Any] = {}
    seen = set()
    try:
        digest = hashlib.sha256(_describe(value, modules))
        while modules:
            name = modules.pop().partition(".")[0]
            if name in seen:
                continue
            seen.add(name)
            paths, is_own = _module_files(name)
            for path in paths:
                if not is_own:
                    # Python changes a package's directory when it first caches bytecode there.
                    files[os.fspath(path)] = path.is_file() and path.stat().st_mtime_ns
                    continue
                source = path.read_bytes()
                files[os.fspath(path)] = hashlib.sha256(source).digest()
                modules.update(_imports(source) if path.suffix == ".py" else ())
    except (ImportError, OSError, RecursionError, SyntaxError, ValueError):
        return None
    digest.update(repr(sorted(files.items())).encode())
    return digest.hexdigest()
