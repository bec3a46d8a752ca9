"""Read the rows of a PostgreSQL database as effects.

A small table is read whole. Of a table that is large in the original, only the rows that the service has written or
deleted are effects. A written row is recognized by `xmin`, the ID of the transaction that wrote it.

The verdict needs the value from which a total starts. The rows that the first run updates are therefore pinned: in
later runs they are effects from the start, like the rows of a small table.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from fnmatch import fnmatchcase
from typing import Any, Final, NamedTuple

from psycopg import Connection
from psycopg.sql import SQL, Composable, Identifier

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.verdict.content import Content

SMALL_TABLE_ROWS: Final = 200
MAX_ROWS: Final = 20_000
BUCKETS: Final = 4_096
_IS_WRITTEN: Final = "age(xmin) <= (select age({}::xid))"
_TABLES: Final = """
    select n.nspname, c.relname, c.relkind = 'p', array(
        select a.attname::text from pg_index i join pg_attribute a on a.attrelid = c.oid and a.attnum = any(i.indkey)
        where i.indrelid = c.oid and i.indisprimary order by a.attnum)
    from pg_class c join pg_namespace n on n.oid = c.relnamespace
    where c.relkind in ('r', 'p') and not c.relispartition and n.nspname !~ '^(pg_|information_schema$)'
        and not exists (select from pg_depend where classid = c.tableoid and objid = c.oid and deptype = 'e')
    order by 1, 2
"""
"""Lists the tables, except for partitions and those of the system and of extensions."""


class _Table(NamedTuple):
    schema: str
    relation: str
    is_partitioned: bool
    key_columns: list[str]

    @property
    def name(self) -> str:
        return self.relation if self.schema == "public" else f"{self.schema}.{self.relation}"

    def matches(self, pattern: str) -> bool:
        return fnmatchcase(self.relation, pattern) or fnmatchcase(f"{self.schema}.{self.relation}", pattern)

    def select(self, connection: Connection[Any], query: str, **values: object) -> list[Any]:
        """Run a query in which `{rows}` is the table, `{row}` and `{key}` are JSON, and `{bucket}` is a hash."""
        row = SQL("to_json(t.*)::text")
        key: Composable = row
        columns: Composable = row
        if self.key_columns:
            columns = SQL(", ").join(Identifier("t", column) for column in self.key_columns)
            key = SQL("(select to_json(k.*)::text from (select {}) k)").format(columns)
        rows = SQL("{} t" if self.is_partitioned else "only {} t").format(Identifier(self.schema, self.relation))
        bucket = SQL("abs(hashtext(concat({})) % {})").format(columns, BUCKETS)
        return connection.execute(SQL(query).format(rows=rows, row=row, key=key, bucket=bucket, **values)).fetchall()

    def effect(self, row: str) -> Content:
        """Return the effect of a row. Its text starts with the primary key, because reports cut long rows."""
        content = Content.of(f"(table {self.name})", {"value": row})
        paths = [f"value.{column}" for column in self.key_columns]
        if list(content.fields)[: len(paths)] == paths or not content.fields.keys() >= set(paths):
            return content
        return replace(content, text=f"key {', '.join(content.fields[path] for path in paths)}, {row}")


class _LargeTable:
    """A table's original keys, in buckets. Only a bucket that has lost rows is fetched and compared again."""

    def __init__(self, table: _Table, template: Connection[Any], first_xid: str) -> None:
        self._table = table
        self._is_written = SQL(_IS_WRITTEN).format(first_xid)
        buckets = self._select(template, "select {bucket}, count(*), json_agg({key})::text from {rows} group by 1")
        self._counts = Counter({bucket: count for bucket, count, _ in buckets})
        self._keys_json = {bucket: keys for bucket, _, keys in buckets}
        self._updated_keys: list[str] = []
        self._pinned: list[tuple[str, str]] = []

    def changed_rows(self, connection: Connection[Any]) -> list[tuple[str, str]]:
        """Return the key and the text of each row that is written, deleted or pinned."""
        query = "select {key}, {row} from {rows} where {is_written} limit {most}"
        written = self._select(connection, query, most=MAX_ROWS + 1)
        written_keys, missing_keys = Counter(key for key, _ in written), self._missing_keys(connection)
        self._updated_keys = list(missing_keys & written_keys)
        deleted = [(key, f'{{"deleted":{key}}}') for key in (missing_keys - written_keys).elements()]
        return written + deleted + [(key, row) for key, row in self._pinned if key not in missing_keys]

    def pin_updated_rows(self, template: Connection[Any]) -> list[Content]:
        if self._updated_keys:
            query = "select {key}, {row} from {rows} where {key} = any({keys})"
            self._pinned = self._select(template, query, keys=self._updated_keys)
        return [self._table.effect(row) for _, row in self._pinned]

    def _missing_keys(self, connection: Connection[Any]) -> Counter[str]:
        """Return the keys of the original rows that were updated or deleted."""
        [(count,)] = self._select(connection, "select count(*) from {rows} where not {is_written}")
        if count == self._counts.total():
            return Counter()
        counts = self._select(connection, "select {bucket}, count(*) from {rows} where not {is_written} group by 1")
        buckets = list(self._counts - Counter(dict(counts)))
        query = "select {key} from {rows} where not {is_written} and {bucket} = any({buckets})"
        remaining = Counter(key for (key,) in self._select(connection, query, buckets=buckets))
        return Counter(key for bucket in buckets for key in json.loads(self._keys_json[bucket])) - remaining

    def _select(self, connection: Connection[Any], query: str, **values: object) -> list[Any]:
        return self._table.select(connection, query, is_written=self._is_written, **values)


class Tables:
    """The reader for all copies of one database. The methods raise `psycopg.Error` and `NotChecked`.

    Args:
        template: A connection to a copy that no service has changed.
        ignored: The names of the tables to leave out, with `*` for any text.
    """

    def __init__(self, template: Connection[Any], ignored: Sequence[str]) -> None:
        self._ignored = ignored
        self.unmatched = list(ignored)
        """The ignored names that no table has had so far."""
        [(xid,)] = template.execute("select (pg_current_xact_id()::xid)::text")
        self._large = {
            table.name: _LargeTable(table, template, xid)
            for table in self._list(template)
            if table.select(template, "select from {rows} offset {count} limit 1", count=SMALL_TABLE_ROWS)
        }

    def read(self, connection: Connection[Any]) -> list[Content]:
        """Return the effects in a copy."""
        with connection.transaction():
            return [table.effect(row) for table in self._list(connection) for row in self._rows(connection, table)]

    def pin_updated_rows(self, template: Connection[Any]) -> list[Content]:
        """Pin the rows that were updated at the last `read`, and return their original versions."""
        return [effect for large in self._large.values() for effect in large.pin_updated_rows(template)]

    def _list(self, connection: Connection[Any]) -> list[_Table]:
        tables = [_Table(*row) for row in connection.execute(_TABLES)]
        self.unmatched = [name for name in self.unmatched if not any(table.matches(name) for table in tables)]
        return [table for table in tables if not any(map(table.matches, self._ignored))]

    def _rows(self, connection: Connection[Any], table: _Table) -> list[str]:
        if table.name in self._large:
            rows = self._large[table.name].changed_rows(connection)
        else:
            rows = table.select(connection, "select {key}, {row} from {rows} limit {most}", most=MAX_ROWS + 1)
        if len(rows) > MAX_ROWS:
            raise NotChecked(
                f"the service changed more than {MAX_ROWS} rows of the table {table.name}. "
                f"Run its migrations on the original first, or add --ignore-table {table.name}"
            )
        return [row for _, row in sorted(rows)]
