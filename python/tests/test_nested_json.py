"""Arrow's reader of nested JSON agrees with the reader that works value by value."""

import json
import random
import unittest
from typing import Any
from unittest import mock

import pyarrow as pa

from kontiki import _batches

LEAVES: dict[pa.DataType, list[Any]] = {
    pa.string(): ["", "a", 'é"\n\\', "\U0001f600", "12", "2024-02-29"],
    pa.int64(): [0, -1, 2**53 + 1, -(2**63)],
    pa.float64(): [0.1, -0.0, 1e308, 5e-324, 3, 2**53 + 1, float("inf"), float("nan")],
    pa.bool_(): [True, False],
}
MISFITS = [2**63, 1.5, 7, "7", "x", True, [], [1], {}, {"other": 1}]
BROKEN = ["", "[", "[1]]", '[]}\n{"v":[]', '{},"w":1', '{"a":null,"a":null}', "[\n]"]


def a_type(chance: random.Random, depth: int) -> pa.DataType:
    if depth == 0:
        return chance.choice(list(LEAVES))
    if chance.random() < 0.5:
        return pa.list_(a_type(chance, depth - 1))
    return pa.struct({name: a_type(chance, chance.randrange(depth)) for name in "ab"})


def a_value(chance: random.Random, kind: pa.DataType) -> Any:
    if chance.random() < 0.2:
        return chance.choice(MISFITS) if chance.random() < 0.1 else None
    if pa.types.is_list(kind):
        return [a_value(chance, kind.value_type) for _ in range(chance.randrange(4))]
    if pa.types.is_struct(kind):
        return {it.name: a_value(chance, it.type) for it in kind if chance.random() < 0.8}
    return chance.choice(LEAVES[kind])


def outcome(texts: list[str | None], kind: pa.DataType) -> str:
    try:
        array = _batches._parse(pa.chunked_array([texts[:1], texts[1:]], pa.string()), kind)
    except (ValueError, pa.ArrowTypeError) as error:
        return f"refused: {error}"
    array.validate(full=True)
    return f"{array.type} {array.to_pylist()}"


class NestedJson(unittest.TestCase):
    def test_both_readers_give_the_same_values_and_errors(self) -> None:
        chance, refused = random.Random(1), 0
        for _ in range(1_000):
            kind = a_type(chance, chance.randint(1, 3))
            values = [a_value(chance, kind) for _ in range(chance.randint(1, 4))]
            texts = [None if it is None else json.dumps(it) for it in values]
            if chance.random() < 0.05:
                texts.append(chance.choice(BROKEN))
            with mock.patch.object(_batches, "_is_native_json", return_value=False):
                expected = outcome(texts, kind)
            self.assertEqual(outcome(texts, kind), expected, texts)
            refused += expected.startswith("refused")
        self.assertTrue(50 < refused < 500, refused)
