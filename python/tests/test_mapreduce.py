"""`kontiki.mapreduce` against plain Python."""

import io
import itertools
import json
import pickle
import random
import subprocess
import sys
import tempfile
import time
import unittest
from collections import Counter
from collections.abc import Iterator
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pandas as pd

import kontiki
from kontiki import _task
from kontiki._pipes import Rejections
from kontiki._task import order


def words(line: str) -> Iterator[tuple[str, int]]:
    print("this is not data")
    for word in line.split(" "):
        yield word, 1


def total(key: Any, counts: Iterator[int]) -> Iterator[tuple[Any, int]]:
    yield key, sum(counts)


def pairs_of(line: str) -> Any:
    return json.loads(line)


def unchanged(key: Any, values: Iterator[Any]) -> list[tuple[Any, Any]]:
    return [(key, value) for value in values]


def shuffle(mapped: bytes) -> io.BytesIO:
    """A model of the engine under `--count-keys`."""
    counts: Counter[bytes] = Counter()
    pairs: list[tuple[bytes, bytes]] = []
    for line in [*mapped.split(b"\n")[:-1], b"\t"]:
        key, _, value = line.partition(b"\t")
        if key:
            pairs.append((key, value))
        elif value:
            counts.update(value.split(b"\t"))
        else:
            pairs += [(counted, b"%d" % count) for counted, count in counts.items()]
            counts.clear()
    pairs.sort(key=lambda pair: pair[0])
    return io.BytesIO(b"".join(b"%b\t%b\n" % pair for pair in pairs))


class Tasks(unittest.TestCase):
    def test_counted_ones_reach_the_reducer_in_order_among_other_values(self) -> None:
        generator = random.Random(2)
        limits = {"BATCH_BYTES": 200, "LISTED_RECORDS": 3, "LIST_BYTES_MAX": 12}
        limits["VALUES_BYTES_MAX"] = 44
        patch = mock.patch.dict(vars(_task), limits, BUFFERED_VALUES_MAX=20, COMBINED_VALUES_MIN=4)
        patch.start()
        self.addCleanup(patch.stop)
        keys = ["", "a", "a b", "\u00e9", "\ud800", "\n", "\x01\ts", "\x0b*", *"0123456789", 7]
        weights = [30] * (len(keys) - 1) + [1]
        for combiner in [unchanged, None] * 50:
            functions = pickle.dumps((pairs_of, unchanged, combiner, None))
            job = {"functions": functions, "with_path": False, "rows": False, "whole_files": False}
            lines = [
                [
                    (
                        *generator.choices(keys, weights),
                        *generator.choices([1, 1.0, True], [400, 1, 1]),
                    )
                    for _ in range(generator.randrange(5))
                ]
                for _ in range(generator.randrange(200))
            ]
            text = "".join(json.dumps(line or None) + "\n" for line in lines)
            mapped, reduced = io.BytesIO(), io.BytesIO()
            _task.Task(job, mapped, Rejections()).map(io.BytesIO(text.encode()))
            _task.Task(job, reduced, Rejections()).reduce(shuffle(mapped.getvalue()))
            found = [tuple(json.loads(row).values()) for row in reduced.getvalue().splitlines()]
            expected = sorted(itertools.chain(*lines), key=lambda pair: order(pair[0]))
            self.assertEqual(repr(found), repr(expected))

    def test_a_dict_is_not_taken_for_a_pair(self) -> None:
        functions = pickle.dumps((pairs_of, total, None, None))
        job = {"functions": functions, "with_path": False, "rows": False, "whole_files": False}
        for skipped in (0, 100_000):
            source = io.BytesIO(b"[]\n" * skipped + b'[{"user": "ann", "n": 5}]\n')
            with self.assertRaisesRegex(TypeError, "must yield pairs"):
                _task.Task(job, io.BytesIO(), Rejections()).map(source)


class Jobs(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="it's a dir")
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)

    def write(self, name: str, text: str) -> Path:
        path = self.directory / name
        path.write_text(text, encoding="utf-8")
        return path

    def test_words_are_counted_and_the_counts_feed_a_second_job(self) -> None:
        vocabulary = ["a", "b\tc", '"', "\\n", "caf\u00e9", "\u2028", "1", "\x01"]
        generator = random.Random(1)
        lines = [generator.choices(vocabulary, k=5) for _ in range(200)]
        path = self.write("words.txt", "".join(" ".join(line) + "\n" for line in lines))
        counts = Counter(itertools.chain(*lines))
        first = kontiki.mapreduce(words, total, combiner=total, input=path, workers=2)
        self.assertEqual(dict(first.items()), counts)
        second = kontiki.mapreduce(
            lambda row: [{"twice": 2 * row["value"]}], input=first, workers=1
        )
        self.assertEqual(sum(row["twice"] for row in second.rows()), 2 * counts.total())

    def test_tuple_keys_feed_a_second_job(self) -> None:
        path = self.write("in.txt", "a\na\n")
        first = kontiki.mapreduce(lambda line: [((line, (1, 2)), 1)], total, input=path, workers=1)
        second = kontiki.mapreduce(
            lambda row: [(row["key"], row["value"])], total, input=first, workers=1
        )
        self.assertEqual(list(second.items()), [(("a", (1, 2)), 2)])

    def test_workers_import_the_module_that_the_client_would(self) -> None:
        self.write("colorsys.py", "NAME = 'mine'")
        path = self.write("in.txt", "colorsys\n")
        with mock.patch.object(sys, "path", [str(self.directory), *sys.path]):
            result = kontiki.mapreduce(
                lambda line: [(line, __import__(line).NAME)], input=path, workers=1
            )
        self.assertEqual(list(result.items()), [("colorsys", "mine")])

    def test_a_slow_mapper_outlasts_the_task_timeout(self) -> None:
        def slow(line: str) -> Iterator[tuple[str, int]]:
            time.sleep(0.2)
            yield line, 1

        path = self.write("in.txt", "a\n" * 80)
        options = ["--task-timeout=12s", "--max-failures=1"]
        result = kontiki.mapreduce(slow, total, input=path, workers=1, options=options)
        self.assertEqual(list(result.items()), [("a", 80)])

    def test_rows_reach_the_reducer_in_secondary_order(self) -> None:
        path = self.write("events.csv", "user,at,what\n1,10,c\n2,1,x\n1,9,b\n1,-2.5,a\n")
        result = kontiki.mapreduce(
            lambda row: [((row["user"], None), row)],
            lambda key, rows: [(key, "".join(row["what"] for row in rows))],
            sort_by=lambda row: row["at"],
            rows=True,
            input=path,
            workers=1,
        )
        self.assertEqual(list(result.items()), [((1, None), "abc"), ((2, None), "x")])

    def test_a_failure_has_the_traceback_and_keeps_the_old_output(self) -> None:
        path, output = self.write("in.txt", "ab\n"), self.directory / "out"
        job: dict[str, Any] = {"input": path, "output": output, "workers": 1, "overwrite": True}
        result = kontiki.mapreduce(lambda path, line: [(line, path)], with_path=True, **job)
        with self.assertRaisesRegex(kontiki.KontikiError, "the mapper must yield its results"):
            kontiki.mapreduce(lambda line: (line, 1), total, options=["--max-failures=1"], **job)
        self.assertEqual(list(result.items()), [("ab", str(path))])

    def test_a_failure_does_not_point_to_temporary_logs(self) -> None:
        job: dict[str, Any] = {"input": self.write("in.txt", "ab\n"), "workers": 1}
        with self.assertRaisesRegex(
            kontiki.KontikiError, "zero\n.*'ab'\nhint: pass output= to keep.*$"
        ):
            kontiki.mapreduce(lambda line: [(line, 1 / 0)], options=["--max-failures=1"], **job)

    def test_a_function_cannot_drop_records_unnoticed(self) -> None:
        path = self.write("in.txt", "a\n" * 200 + "last\n")
        job: dict[str, Any] = {"input": path, "workers": 1, "options": ["--max-failures=1"]}

        def failing(error: type[BaseException], value: int) -> Any:
            def mapper(line: str) -> Any:
                if line == "last":
                    raise error
                return [(line, value)]

            return mapper

        for error, value in [(StopIteration, 1), (StopIteration, 2), (SystemExit, 1)]:
            with self.assertRaisesRegex(kontiki.KontikiError, error.__name__):
                kontiki.mapreduce(failing(error, value), total, **job)

    def test_a_program_that_the_mapper_starts_gets_no_records(self) -> None:
        path = self.write("in.txt", "first\n" + ("a" * 999 + "\n") * 2000)

        def mapper(line: str) -> Any:
            return [{"read": len(subprocess.check_output("cat"))}] if line == "first" else []

        result = kontiki.mapreduce(mapper, input=path, workers=1)
        self.assertEqual(list(result.rows()), [{"read": 0}])

    def test_the_program_may_be_named_without_its_directory(self) -> None:
        with mock.patch.dict("os.environ", KONTIKI_PROGRAM="sh"):
            self.assertTrue(kontiki.program().is_file())

    def test_keys_keep_their_order_and_equality(self) -> None:
        numbers = [
            float("-inf"),
            -(2**64) - 1,
            -(2**64),
            -0.5,
            -0.0,
            0,
            True,
            1.0,
            2**53,
            2**53 + 1,
        ]
        texts = ["", "\0", "\t", "\x0b", "a", "a\n", "a b", "\u00e9", "\U0001f600"]
        pairs = list(itertools.product(texts[:5], numbers[:6]))
        tiny = Fraction(1, 10**30)
        exact = [
            Fraction(n) + k * tiny
            for n in ["-1/3", "0.1", "1", f"{2**53 + 1}"]
            for k in range(-2, 3)
        ]
        decimals = map(Decimal, ["0.1", "0.10", "-0.5", "1", "-Infinity"])
        times = [
            np.datetime64(f"2024-01-01T00:00:{seconds}", unit)
            for seconds in ["00", "00.000000001", "00.000001", "00.5", "01"]
            for unit in ("M", "D", "s", "us", "ns")
        ]
        groups: list[list[Any]] = [[*numbers, *exact, *decimals, 0.1], texts, pairs, times]
        for keys in groups:
            for a, b in itertools.product(keys, repeat=2):
                self.assertEqual((order(a) < order(b), order(a) == order(b)), (a < b, a == b))
                self.assertFalse(set(order(a)) & set(b"\t\n"))

    def test_missing_values_of_pandas_are_none(self) -> None:
        for missing in (pd.NaT, pd.NA):
            self.assertEqual((order(missing), _task._encode([missing])), (order(None), "[null]"))

    def test_numpy_times_are_written_as_text_in_every_unit(self) -> None:
        for unit in ("s", "us", "ns"):
            times = np.array(["2024-01-01T00:00:05"], dtype=f"datetime64[{unit}]")
            self.assertEqual(_task._encode(times), '["2024-01-01T00:00:05"]')
