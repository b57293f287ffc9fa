"""k-means and MapReduce on Kontiki's compute engine."""

import sys
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from ._mapreduce import Result, mapreduce
from ._program import KontikiError, program

if TYPE_CHECKING:
    from ._kmeans import KMeans

    __version__: str

__all__ = ["KMeans", "KontikiError", "Result", "mapreduce", "program"]


if not TYPE_CHECKING:
    # `from kontiki import *` must work without the optional dependency.
    if "sklearn" not in sys.modules and find_spec("sklearn") is None:
        __all__.remove("KMeans")

    def __getattr__(name: str) -> Any:
        # Importing scikit-learn takes about a second, which a MapReduce job should not pay.
        if name == "KMeans":
            try:
                from ._kmeans import KMeans
            except ModuleNotFoundError as error:
                raise ModuleNotFoundError(
                    f"kontiki.KMeans needs {error.name}: pip install scikit-learn", name=error.name
                ) from error
            return KMeans
        if name == "__version__":
            from importlib.metadata import PackageNotFoundError, version

            try:
                return version(__name__)
            except PackageNotFoundError as error:  # imported from a source tree
                raise AttributeError(name) from error
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
