"""One schema for tables whose functions chose different ones. It is shipped with batch jobs.

Columns match by name. Types are widened where no value changes, and any other conflict is an error
that names the column.
"""

import json
from collections import Counter
from collections.abc import Iterable, Iterator

import pyarrow as pa

# The metadata that says how much a schema tells. See `Agreement.evidence`.
EVIDENCE = "kontiki:evidence"

# The types of pandas that have nulls, and their types in Arrow.
_NULLABLE = {"boolean": "bool"} | {
    f"{name}{bits}": f"{name.lower()}{bits}" for name in ("Int", "UInt") for bits in (8, 16, 32, 64)
}

# A name, and how many earlier columns have it too.
Column = tuple[str, int]


def _columns(schema: pa.Schema) -> Iterator[Column]:
    seen: Counter[str] = Counter()
    for name in schema.names:
        yield name, seen[name]
        seen[name] += 1


def _is_list(kind: pa.DataType) -> bool:
    return isinstance(kind, pa.ListType | pa.LargeListType | pa.FixedSizeListType)


def described(table: pa.Table, metadata: dict[bytes, bytes] | None) -> pa.Table:
    """The table with as much of the metadata of pandas and GeoParquet as still describes it."""
    kept = _still_true(table.schema, metadata or {})
    return table.replace_schema_metadata(kept) if kept else table


def with_named_range(table: pa.Table) -> pa.Table:
    """The table with a column for a named index that pandas has put only into its metadata."""
    pandas = json.loads((table.schema.metadata or {}).get(b"pandas", "{}"))
    for index in pandas.get("index_columns", ()):
        if isinstance(index, dict) and index["name"] is not None:
            name, labels = str(index["name"]), range(index["start"], index["stop"], index["step"])
            if len(labels) == table.num_rows:
                # As pandas names the column of an index whose name is taken.
                name = "__index_level_0__" if name in table.schema.names else name
                return table.add_column(0, name, pa.array(labels, pa.int64()))
    return table


def _still_true(schema: pa.Schema, metadata: dict[bytes, bytes]) -> dict[bytes, bytes]:
    types = {field.name: str(field.type) for field in schema} if metadata else {}
    kept = {}
    if b"pandas" in metadata:
        # Without this, pandas turns integers with nulls into floats. An index stays a column.
        columns = [
            column
            for column in json.loads(metadata[b"pandas"])["columns"]
            if _NULLABLE.get(column["numpy_type"], "") == types.get(column["name"])
        ]
        if columns:
            kept[b"pandas"] = {"index_columns": [], "column_indexes": [], "columns": columns}
    if b"geo" in metadata:
        geo = json.loads(metadata[b"geo"])
        # The bounds are those of the file's rows, not of these.
        shapes = {
            name: {key: value for key, value in column.items() if key not in ("bbox", "covering")}
            for name, column in geo["columns"].items()
            if name in types and (column["encoding"] == "WKB") == ("binary" in types[name])
        }
        if geo["primary_column"] in shapes:
            kept[b"geo"] = geo | {"columns": shapes}
    return {key: json.dumps(value).encode() for key, value in kept.items()}


def widen(one: pa.DataType, other: pa.DataType) -> pa.DataType:
    """The type for the values of both. Raises `TypeError` if there is none."""
    if one == other or pa.types.is_null(other):
        return one
    if pa.types.is_null(one):
        return other
    both = one, other
    if any(map(pa.types.is_dictionary, both)):
        values = widen(*(it.value_type if pa.types.is_dictionary(it) else it for it in both))
        is_coded = all(map(pa.types.is_dictionary, both))
        return pa.dictionary(pa.int32(), values) if is_coded else values
    if all(map(pa.types.is_map, both)):
        return pa.map_(widen(one.key_type, other.key_type), widen(one.item_type, other.item_type))
    if all(map(_is_list, both)) and not any(map(pa.types.is_map, both)):
        element = widen(one.value_type, other.value_type)
        sizes = {getattr(it, "list_size", -1) for it in both}
        if any(map(pa.types.is_large_list, both)):
            return pa.large_list(element)
        return pa.list_(element, sizes.pop() if len(sizes) == 1 else -1)
    if all(map(pa.types.is_struct, both)):
        members: dict[str, pa.DataType] = {}
        for field in (*one, *other):
            members[field.name] = widen(members.get(field.name, pa.null()), field.type)
        return pa.struct(members)
    if any(map(pa.types.is_decimal, both)):
        if any(map(pa.types.is_floating, both)):
            raise TypeError("a float would round the decimals")
        # Arrow leaves too few digits for the largest integers.
        both = tuple(pa.decimal128(20, 0) if pa.types.is_integer(it) else it for it in both)
    schemas = [pa.schema([("", it)]) for it in both]
    try:
        return pa.unify_schemas(schemas, promote_options="permissive").types[0]
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError) as error:
        raise TypeError(str(error)) from None


class Agreement:
    """The schema that holds all tables so far.

    Engines guess where they see no values. So the type of a column of nulls counts only until one
    has values, and the columns of empty tables only until one has rows.
    """

    def __init__(self) -> None:
        self.types: dict[Column, pa.DataType] = {}
        self.guessed: set[Column] = set()
        self.has_rows = False
        self.metadata: dict[bytes, bytes] = {}

    @property
    def schema(self) -> pa.Schema:
        schema = pa.schema((name, kind) for (name, _), kind in self.types.items())
        return schema.with_metadata(_still_true(schema, self.metadata)) if self.metadata else schema

    def evidence(self) -> str:
        """What another task needs, besides `schema`, to `merge` this agreement."""
        return json.dumps([self.has_rows, [column in self.guessed for column in self.types]])

    def add(self, table: pa.Table) -> None:
        guessed = [column.null_count == len(table) for column in table.columns]
        self._add(table.schema, len(table) > 0, guessed)

    def merge(self, schema: pa.Schema, evidence: str | bytes) -> None:
        self._add(schema, *json.loads(evidence))

    def _add(self, schema: pa.Schema, has_rows: bool, guessed: list[bool]) -> None:
        if has_rows and not self.has_rows:
            self.types, self.guessed, self.has_rows = {}, set(), True
        if self.has_rows and not has_rows:
            return
        if schema.metadata:
            self.metadata = _still_true(schema, schema.metadata) | self.metadata
        for column, kind, is_guess in zip(_columns(schema), schema.types, guessed, strict=True):
            known = self.types.get(column, pa.null())
            if is_guess:
                if pa.types.is_null(known):
                    self.types[column] = kind
                    self.guessed.add(column)
                continue
            try:
                self.types[column] = kind if column in self.guessed else widen(known, kind)
            except TypeError:
                raise TypeError(
                    f"the column {column[0]!r} is {known} in one result and {kind} in another:"
                    " cast it in the function, or declare its type with output_schema="
                ) from None
            self.guessed.discard(column)


def cast(name: str, values: pa.ChunkedArray, target: pa.DataType) -> pa.ChunkedArray:
    """Refuses to change a value, such as an integer that is too large for a double."""
    if values.type == target:
        return values
    if values.null_count == len(values):
        return pa.chunked_array([pa.nulls(len(values), target)])
    try:
        if pa.types.is_dictionary(target) and not pa.types.is_dictionary(values.type):
            # Parquet returns categories of numbers as plain values.
            values = values.cast(target.value_type).dictionary_encode()
        return values.cast(target)
    except (pa.ArrowInvalid, pa.ArrowNotImplementedError, pa.ArrowTypeError) as error:
        raise TypeError(
            f"the column {name!r} must be {target}, and a result's {values.type} does not fit"
            f" ({error}): cast it in the function"
        ) from None


def conform(table: pa.Table, schema: pa.Schema) -> pa.Table:
    """The table with the columns of an agreement that it is part of."""
    if table.schema == schema:
        return table
    own = dict(zip(_columns(table.schema), table.columns, strict=True))
    missing = pa.chunked_array([pa.nulls(len(table))])
    columns = zip(_columns(schema), schema.types, strict=True)
    arrays = [cast(column[0], own.get(column, missing), kind) for column, kind in columns]
    return pa.Table.from_arrays(arrays, schema=schema)


def declare(table: pa.Table, declared: Iterable[pa.Field]) -> pa.Table:
    """The table with the user's types for some columns, which are null if it lacks them."""
    for field in declared:
        if field.name in table.schema.names:
            values = cast(field.name, table[field.name], field.type)
            table = table.set_column(table.schema.names.index(field.name), field.name, values)
        elif table.num_columns:
            table = table.append_column(field.name, pa.nulls(len(table), field.type))
        else:
            table = pa.table({field.name: pa.nulls(0, field.type)})
    return table


def declare_agreed(
    schema: pa.Schema, evidence: str | bytes, declared: Iterable[pa.Field]
) -> tuple[pa.Schema, str]:
    """A task's agreement as it would be had its results been given to `declare`."""
    has_rows, guessed = json.loads(evidence)
    for field in declared:
        if field.name in schema.names:
            schema = schema.set(schema.names.index(field.name), pa.field(field.name, field.type))
        else:
            schema, guessed = schema.append(pa.field(field.name, field.type)), [*guessed, True]
    return schema, json.dumps([has_rows, guessed])


def concat(tables: list[pa.Table]) -> pa.Table:
    """One table, in the schema that all agree on."""
    agreement = Agreement()
    for table in tables:
        agreement.add(table)
    schema = agreement.schema
    filled = [conform(table, schema) for table in tables if len(table)]
    if filled:
        return pa.concat_tables(filled)
    return pa.Table.from_arrays([pa.nulls(0, kind) for kind in schema.types], schema=schema)
