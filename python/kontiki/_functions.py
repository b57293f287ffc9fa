"""Serializing a job's functions, and the fingerprint that tells whether they have changed."""

import ast
import contextlib
import dis
import functools
import hashlib
import importlib
import io
import os
import random
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.util import find_spec
from pathlib import Path, PurePath
from types import CodeType, FunctionType, ModuleType
from typing import Any, NamedTuple

import cloudpickle

from ._watch import digest, installed_directories, is_installed

_CACHED: Any = type(functools.cache(print))
# cloudpickle gives each class that it copies a random ID.
_CLASS_ID = re.compile("[0-9a-f]{32}")


# A comment moves a class, and a dataclass documents itself with the addresses of its defaults.
_INCIDENTAL = ("__firstlineno__", "__doc__")
# The types of bound methods: Python's, built-in ones and Cython's.
_METHODS = ("method", "builtin_function_or_method", "cython_function_or_method")
# The modules whose functions are methods of one global generator.
_RANDOM = ("random", "numpy.random")
# A path within SQL or a command line, and what ends the fixed part of a pattern or template.
_QUOTED_PATH = re.compile(r"""(?<=['"])[/~][^'"]*|(?<=[ =])/[^\s'"]+""")
_VARIABLE = re.compile(r"[*?\[{%\n\0]")
# An environment variable in a command line, or for `os.path.expandvars`.
_EXPANDED = re.compile(r"\$\{?(\w+)")
# Longer strings are data, and so are more strings than this that are no absolute paths.
_NAME_LENGTH_MAX, _NAMES_MAX = 4_096, 10_000


def _is_copied(function: Any) -> bool:
    """Whether a function travels by value, with all that it refers to."""
    return function.__module__ == "__main__" or "<" in getattr(function, "__qualname__", "")


def _module_of_generator(method: Any) -> str | None:
    """The module that has this method of its global random generator as a function."""
    name = getattr(method, "__name__", "")
    modules = (it for it in _RANDOM if getattr(sys.modules.get(it), name, None) is method)
    return next(modules, None) if getattr(method, "__self__", None) is not None else None


def _refuse_generators(function: FunctionType) -> None:
    kinds: tuple[type, ...] = (random.Random,)
    if numpy_random := sys.modules.get("numpy.random"):
        kinds += (numpy_random.Generator, numpy_random.RandomState)
    # These are the values that cloudpickle copies with the function.
    _, state = cloudpickle.cloudpickle._function_getstate(function)
    values = dict(state["__globals__"])
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        # A variable may not be assigned yet.
        with contextlib.suppress(ValueError):
            values[name] = cell.cell_contents
    for name, value in values.items():
        is_method = type(value).__name__ in _METHODS and not _module_of_generator(value)
        if isinstance(getattr(value, "__self__", None) if is_method else value, kinds):
            raise ValueError(
                f"{function.__name__} uses the random generator `{name}`, whose copies would give"
                " every process the same numbers: create the generator within the function"
            )


class _Pickler(cloudpickle.Pickler):
    """Also copies a script's `functools.cache` functions, which workers cannot import."""

    def reducer_override(self, value: Any) -> Any:
        if type(value).__name__ in _METHODS and (module := _module_of_generator(value)):
            # A copy of the generator would give every process the same numbers.
            return getattr, (importlib.import_module(module), value.__name__)
        if isinstance(value, FunctionType) and _is_copied(value):
            _refuse_generators(value)
        if not isinstance(value, _CACHED) or not _is_copied(value):
            return super().reducer_override(value)

        # A local function is copied too, so workers need not have this package.
        def cached(function: Callable[..., Any], parameters: dict[str, Any]) -> Any:
            return functools.lru_cache(**parameters)(function)

        return cached, (value.__wrapped__, value.cache_parameters())


def dumps(functions: Any) -> bytes:
    file = io.BytesIO()
    _Pickler(file).dump(functions)
    return file.getvalue()


class _Mentions(NamedTuple):
    """The modules, and the strings that may be paths, to which some functions refer."""

    modules: set[str]
    texts: set[str]

    def add(self, value: Any) -> None:
        text = os.fspath(value) if isinstance(value, PurePath) else value
        if type(text) is str and len(text) <= _NAME_LENGTH_MAX:
            room = _NAMES_MAX * (2 if text.startswith("/") else 1)
            if len(self.texts) < room:
                self.texts.add(text)


class _Describer(_Pickler):
    """Writes bytes that are equal in every process, and collects what they mention."""

    def __init__(self, file: io.BytesIO, mentions: _Mentions) -> None:
        super().__init__(file)
        self.mentions, self.modules = mentions, mentions.modules

    def persistent_id(self, value: Any) -> Any:
        if type(value) is str:
            self.mentions.add(value)
            # The pickle would otherwise tell which equal strings are one object.
            return value.encode(errors="surrogatepass")
        if isinstance(value, PurePath):
            self.mentions.add(value)
        if type(value) in (set, frozenset):
            # Their order depends on the process's hash seed.
            return type(value).__name__, sorted(_describe(it, self.mentions) for it in value)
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
        if isinstance(value, type) and isinstance(reduced, tuple) and len(reduced) > 2:
            stable = (it for it in reduced[1] if not (type(it) is str and _CLASS_ID.fullmatch(it)))
            attributes, slots = reduced[2]
            attributes = {it: attributes[it] for it in attributes if it not in _INCIDENTAL}
            return reduced[0], tuple(stable), (attributes, slots), *reduced[3:]
        return reduced


def _describe(value: Any, mentions: _Mentions) -> bytes:
    if type(value) in (str, int, bytes):
        return repr(value).encode()
    file = io.BytesIO()
    _Describer(file, mentions).dump(value)
    return file.getvalue()


def _add_source(source: bytes, mentions: _Mentions) -> None:
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            mentions.modules.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            mentions.modules.add(node.module)
        elif isinstance(node, ast.Constant):
            mentions.add(node.value)


def _globals_of(paths: dict[str, str]) -> Iterator[Any]:
    """The global variables of the loaded modules with these files."""
    for module in list(sys.modules.values()):
        variables = getattr(module, "__dict__", {})
        if isinstance(path := variables.get("__file__"), str) and path in paths:
            yield from (value for name, value in variables.items() if not name.startswith("__"))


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
    installed = installed_directories()
    if all(is_installed(os.path.join(path, ""), installed) for path in origin + folders):
        return origin + folders, False
    suffixes = (".py", *EXTENSION_SUFFIXES)
    inner = (it for folder in folders for it in folder.rglob("*") if it.name.endswith(suffixes))
    return sorted({*origin, *inner}), True


class Fingerprint(NamedTuple):
    # None if there is no reliable digest.
    digest: str | None
    # The digest of each of the user's modules, by path.
    modules: dict[str, str]
    # The starts of the paths that the functions may open.
    paths: list[str]


def fingerprint(value: Any) -> Fingerprint:
    """A digest of functions, the values that they capture and the modules that they import.

    The user's modules count by their contents, with all that they import in turn, and installed
    ones by the time of their installation. The environment variables that they name count too.
    """
    mentions = _Mentions(set(), set())
    own: dict[str, str] = {}
    installed: dict[str, int] = {}
    seen = set()
    try:
        described = hashlib.sha256(_describe(value, mentions))
        while mentions.modules:
            name = mentions.modules.pop().partition(".")[0]
            if name in seen:
                continue
            seen.add(name)
            paths, is_own = _module_files(name)
            for path in paths:
                if not is_own:
                    # Python changes a package's directory when it first caches bytecode there.
                    installed[os.fspath(path)] = path.is_file() and path.stat().st_mtime_ns
                    continue
                own[os.fspath(path)] = digest(os.fspath(path))
                if path.suffix == ".py":
                    _add_source(path.read_bytes(), mentions)
    except (ImportError, OSError, RecursionError, SyntaxError, ValueError):
        return Fingerprint(None, own, [])
    described.update(repr(sorted((own | installed).items())).encode())
    for variable in _globals_of(own):
        mentions.add(variable)
    expanded = {name for it in mentions.texts for name in _EXPANDED.findall(it)}
    # A shell sets `_` to its latest command, and as a string that is only a separator.
    names = sorted((mentions.texts | expanded) & os.environ.keys() - {"_"})
    environment = {name: os.environ[name] for name in names}
    described.update(ascii(environment).encode())
    texts = mentions.texts | set(environment.values())
    return Fingerprint(described.hexdigest(), own, _prefixes(texts, own))


def _prefixes(texts: set[str], modules: Iterable[str]) -> list[str]:
    """The starts of the absolute paths that functions can build from these strings."""
    texts |= {found for it in texts for found in _QUOTED_PATH.findall(it)}
    starts = {_VARIABLE.split(it)[0] for it in texts} - {"", "/"}
    absolute = {it for it in map(os.path.expanduser, starts) if it.startswith("/")}
    # A project's own directory has much else, so only the names that are mentioned count in it.
    own = [os.getcwd(), getattr(sys.modules["__main__"], "__file__", None) or ".", *modules]
    projects = {os.fspath(it) for path in own for it in Path(os.path.abspath(path), "_").parents}
    found = {it for it in absolute if os.path.normpath(it) not in projects}
    names = {it.removeprefix("./").lstrip("/") for it in starts} - {"", ".", ".."}
    bases = {os.path.normpath(it) for it in absolute - found} | set(map(os.path.dirname, own[2:]))
    for base in filter(os.path.isdir, {os.getcwd(), *bases}):
        with contextlib.suppress(PermissionError):
            entries = os.listdir(base)
            for name in names:
                first = name.partition("/")[0]
                # A name like `table-` is completed at run time.
                is_start = first.endswith(("-", "_", "."))
                if first in entries or (is_start and any(it.startswith(first) for it in entries)):
                    found.add(os.path.join(base, name))
    paths = {os.path.normpath(it) for it in found} - projects
    prefixes = {os.path.join(it, "") if os.path.isdir(it) else it for it in paths}
    # inotify reports a file in its own directory, and not in that of a link to it.
    prefixes |= {os.path.realpath(it) for it in prefixes if os.path.isfile(it)}
    return sorted(it for it in prefixes if os.path.isdir(os.path.dirname(it)))


def loaded_modules() -> dict[str, str]:
    """The digest of each of the user's modules that this process has imported, by path."""
    installed = installed_directories()
    paths = (getattr(it, "__dict__", {}).get("__file__") for it in list(sys.modules.values()))
    own = (it for it in paths if isinstance(it, str) and not is_installed(it, installed))
    return {path: digest(path) for path in own if os.path.isfile(path)}
