"""Read the rows of a PostgreSQL database as effects.

A small table is read whole. Of a table that is large in the original, only the rows that the service has written or
deleted are effects. A written row is recognized by `xmin`, the ID of the transaction that wrote it.

The verdict needs the value from which a total starts. The rows that the first run updates are therefore pinned: in
later runs they are effects from the start, like the rows of a small table.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from fnmatch import fnmatchcase
from typing import Any, Final, NamedTuple

from psycopg import Connection
from psycopg.sql import SQL, Composable, Identifier

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.verdict.content import Content

SMALL_TABLE_ROWS: Final = 200
MAX_ROWS: Final = 20_000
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
        """Run a query in which `{rows}` is the table, and `{row}` and `{key}` are JSON texts."""
        row = SQL("to_json(t.*)::text")
        key: Composable = row
        if self.key_columns:
            columns = SQL(", ").join(Identifier("t", column) for column in self.key_columns)
            key = SQL("(select to_json(k.*)::text from (select {}) k)").format(columns)
        rows = SQL("{} t" if self.is_partitioned else "only {} t").format(Identifier(self.schema, self.relation))
        return connection.execute(SQL(query).format(rows=rows, row=row, key=key, **values)).fetchall()

    def effect(self, row: str) -> Content:
        """Return the effect of a row. Its text starts with the primary key, because reports cut long rows."""
        content = Content.of(f"(table {self.name})", {"value": row})
        paths = [f"value.{column}" for column in self.key_columns]
        if list(content.fields)[: len(paths)] == paths or not content.fields.keys() >= set(paths):
            return content
        return replace(content, text=f"key {', '.join(content.fields[path] for path in paths)}, {row}")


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
        self._original_keys: dict[str, Counter[str]] = {}
        self._updated_keys: dict[str, list[str]] = {}
        self._pinned: dict[str, list[tuple[str, str]]] = {}
        for table in self._list(template):
            if table.select(template, "select from {rows} offset {count} limit 1", count=SMALL_TABLE_ROWS):
                self._original_keys[table.name] = _keys(template, table)
        [(self._first_xid,)] = template.execute("select (pg_current_xact_id()::xid)::text")

    def read(self, connection: Connection[Any]) -> list[Content]:
        """Return the effects in a copy."""
        with connection.transaction():
            return [table.effect(row) for table in self._list(connection) for row in self._rows(connection, table)]

    def pin_updated_rows(self, template: Connection[Any]) -> list[Content]:
        """Pin the rows that were updated at the last `read`, and return their original versions."""
        effects: list[Content] = []
        for table in self._list(template):
            if keys := self._updated_keys.get(table.name):
                query = "select {key}, {row} from {rows} where {key} = any({keys})"
                self._pinned[table.name] = table.select(template, query, keys=keys)
                effects += (table.effect(row) for _, row in self._pinned[table.name])
        return effects

    def _list(self, connection: Connection[Any]) -> list[_Table]:
        tables = [_Table(*row) for row in connection.execute(_TABLES)]
        self.unmatched = [name for name in self.unmatched if not any(table.matches(name) for table in tables)]
        return [table for table in tables if not any(map(table.matches, self._ignored))]

    def _rows(self, connection: Connection[Any], table: _Table) -> Iterator[str]:
        original = self._original_keys.get(table.name)
        query = "select {key}, {row} from {rows} where {is_small} or age(xmin) <= (select age({xid}::xid)) limit {most}"
        written = table.select(connection, query, is_small=original is None, xid=self._first_xid, most=MAX_ROWS + 1)
        deleted: Counter[str] = Counter()
        if original is not None:
            [(count,)] = table.select(connection, "select count(*) from {rows}")
            updated = self._updated_keys[table.name] = [key for key, _ in written if key in original]
            if count != original.total() + len(written) - len(updated):
                deleted = original - _keys(connection, table)
        if len(written) + deleted.total() > MAX_ROWS:
            raise NotChecked(
                f"the service changed more than {MAX_ROWS} rows of the table {table.name}. "
                f"Run its migrations on the original first, or add --ignore-table {table.name}"
            )
        changed = {key for key, _ in written} | deleted.keys()
        unchanged = [(key, row) for key, row in self._pinned.get(table.name, ()) if key not in changed]
        yield from (row for _, row in sorted(written + unchanged))
        yield from (f'{{"deleted":{key}}}' for key in deleted.elements())


def _keys(connection: Connection[Any], table: _Table) -> Counter[str]:
    return Counter(key for (key,) in table.select(connection, "select {key} from {rows}"))
