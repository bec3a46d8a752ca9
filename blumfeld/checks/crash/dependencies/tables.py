"""Read the rows of a PostgreSQL database as effects.

A small table is read whole. Of a table that is large in the original, only the rows that the service has written or
deleted are effects. A written row is recognized by `xmin`, the ID of the transaction that wrote it.

The verdict needs the value from which a total starts. The rows that the first run updates are therefore pinned: in
later runs they are effects from the start, like the rows of a small table.

Each row carries the rows that its foreign keys reference, so that the verdict needs no catalog.
"""

from __future__ import annotations

import json
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from fnmatch import fnmatchcase
from typing import Any, Final, NamedTuple

from psycopg import Connection
from psycopg.sql import SQL, Composable, Identifier, Literal

from blumfeld.checks.crash import NotChecked
from blumfeld.checks.crash.verdict.content import MAX_ANCESTORS, Content, Reference

SMALL_TABLE_ROWS: Final = 200
MAX_ROWS: Final = 20_000
BUCKETS: Final = 4_096
SESSION_END_S: Final = 2.0
_OTHER_CLIENTS: Final = """
    select from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid() and usename is not null
"""
_IS_WRITTEN: Final = "age(xmin) <= (select age({}::xid))"
_TABLES: Final = """
    select c.oid, n.nspname, c.relname, c.relkind = 'p', row_security_active(c.oid),
        array(
            select a.attname::text
            from pg_constraint k join pg_attribute a on a.attrelid = c.oid and a.attnum = any(k.conkey)
            where k.conrelid = c.oid and k.contype = 'p' order by a.attnum),
        array(
            select json_build_array(k.confrelid::bigint, json_object_agg(a.attname, p.attname order by a.attnum))
            from pg_constraint k cross join unnest(k.conkey, k.confkey) pair (own, parent)
                join pg_attribute a on a.attrelid = k.conrelid and a.attnum = pair.own
                join pg_attribute p on p.attrelid = k.confrelid and p.attnum = pair.parent
            where k.conrelid = c.oid and k.contype = 'f' and k.conparentid = 0 group by k.oid, k.confrelid
            order by k.oid),
        (select coalesce(json_object_agg(a.attname, pg_sequence_last_value(s.seqrelid)), '{}')
            from pg_depend d join pg_sequence s on s.seqrelid = d.objid
                join pg_attribute a on a.attrelid = c.oid and a.attnum = d.refobjsubid
            where d.classid = c.tableoid and d.refclassid = c.tableoid and d.refobjid = c.oid
                and has_sequence_privilege(s.seqrelid, 'select, usage'))
    from pg_class c join pg_namespace n on n.oid = c.relnamespace
    where c.relkind in ('r', 'p') and not c.relispartition and n.nspname !~ '^(pg_|information_schema$)'
        and not exists (select from pg_depend where classid = c.tableoid and objid = c.oid and deptype = 'e')
    order by 2, 3
"""
"""Lists the tables, except for partitions and those of the system and of extensions."""


class _Table(NamedTuple):
    oid: int
    schema: str
    relation: str
    is_partitioned: bool
    has_hidden_rows: bool
    key_columns: list[str]
    foreign_keys: list[tuple[int, dict[str, str]]]
    """The OID of each parent table, and the parent's column for each column of the key."""
    sequences: dict[str, int | None]
    """The last number of each serial or identity column."""

    @property
    def name(self) -> str:
        return self.relation if self.schema == "public" else f"{self.schema}.{self.relation}"

    @property
    def place(self) -> str:
        return f"(table {self.name})"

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

    def effect(self, row: str, serials: frozenset[str] = frozenset()) -> Content:
        """Return the effect of a row. Its text starts with the primary key, because reports cut long rows."""
        content = replace(Content.of(self.place, {"value": row}), serials=serials)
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
        self._unchanged: dict[object, list[tuple[str]]] = {}

    def changed_rows(self, connection: Connection[Any]) -> list[tuple[str, str]]:
        """Return the key and the text of each row that is written, deleted or pinned."""
        query = "select {key}, {row} from {rows} where {is_written} limit {most}"
        written = self._select(connection, query, most=MAX_ROWS + 1)
        written_keys, missing_keys = Counter(key for key, _ in written), self._missing_keys(connection)
        self._updated_keys = list(missing_keys & written_keys)
        deleted = [(key, f'{{"deleted":{key}}}') for key in (missing_keys - written_keys).elements()]
        return written + deleted + [(key, row) for key, row in self._pinned if key not in missing_keys]

    def pin_updated_rows(self, template: Connection[Any]) -> bool:
        if self._updated_keys:
            query = "select {key}, {row} from {rows} where {key} = any({keys})"
            self._pinned = self._select(template, query, keys=self._updated_keys)
        return bool(self._pinned)

    def unchanged_row(self, connection: Connection[Any], columns: Sequence[str], values: Sequence[str]) -> str | None:
        """Return the text of the original row with a key. It is the same in every copy, so it is fetched once."""
        if (key := (*columns, *values)) not in self._unchanged:
            self._unchanged[key] = self._select(
                connection,
                "select {row} from {rows} where ({columns}) = ({values}) and not {is_written}",
                columns=SQL(", ").join(map(Identifier, columns)),
                values=SQL(", ").join(map(Literal, values)),
            )
        return next((row for (row,) in self._unchanged[key]), None)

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


class _Parents:
    """Finds the rows that foreign keys reference, in one snapshot of a copy."""

    def __init__(
        self,
        connection: Connection[Any],
        tables: Mapping[int, _Table],
        effects: Mapping[int, Sequence[Content]],
        large: Mapping[str, _LargeTable],
    ) -> None:
        self._connection, self._tables, self._effects, self._large = connection, tables, effects, large
        self._unlinked = [(tables[oid], row) for oid, rows in effects.items() for row in rows]
        self._indexes: dict[object, dict[tuple[str, ...], Content]] = {}

    def link(self) -> None:
        """Add the references to the effects."""
        for _ in range(MAX_ANCESTORS):  # each round can fetch further rows of large tables
            rows, self._unlinked = self._unlinked, []
            for table, row in rows:
                for oid, columns in table.foreign_keys:
                    if parent := self._find(oid, tuple(columns.values()), _values(row, columns)):
                        paths = {f"value.{own}": f"value.{other}" for own, other in columns.items()}
                        row.references.append(Reference(paths, parent))

    def _find(self, oid: int, columns: tuple[str, ...], key: tuple[str, ...]) -> Content | None:
        if (table := self._tables.get(oid)) is None or "null" in key:
            return None
        if (table.oid, columns) not in self._indexes:
            self._indexes[table.oid, columns] = {_values(row, columns): row for row in self._effects[table.oid]}
        index = self._indexes[table.oid, columns]
        large = self._large.get(table.name)
        if key not in index and large and (text := large.unchanged_row(self._connection, columns, key)):
            index[key] = table.effect(text)
            self._unlinked.append((table, index[key]))
        return index.get(key)


def _values(row: Content, columns: Iterable[str]) -> tuple[str, ...]:
    return tuple(row.fields.get(f"value.{column}", "null") for column in columns)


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
        tables = self._list(template)
        self._sequences = {table.oid: table.sequences for table in tables}
        self._large = {
            table.name: _LargeTable(table, template, xid)
            for table in tables
            if table.select(template, "select from {rows} offset {count} limit 1", count=SMALL_TABLE_ROWS)
        }

    def read(self, connection: Connection[Any]) -> list[Content]:
        """Return the effects in a copy."""
        with connection.transaction():
            tables = {table.oid: table for table in self._list(connection)}
            effects = {oid: self._effects(connection, table) for oid, table in tables.items()}
            _Parents(connection, tables, effects, self._large).link()
        return [row for rows in effects.values() for row in rows]

    def consumed(self, connection: Connection[Any]) -> set[str]:
        """Return the places of the tables from which rows were deleted, such as an outbox.

        A session may report its deletions only when it ends, so this waits for those of the stopped service.
        """
        deadline_s = time.monotonic() + SESSION_END_S
        while connection.execute(_OTHER_CLIENTS).fetchall() and time.monotonic() < deadline_s:
            time.sleep(0.02)
        query = "select coalesce(pg_partition_root(relid), relid)::oid from pg_stat_user_tables where n_tup_del > 0"
        oids = {oid for (oid,) in connection.execute(query)}
        return {table.place for table in self._list(connection) if table.oid in oids}

    def pin_updated_rows(self, template: Connection[Any]) -> list[Content]:
        """Pin the rows that were updated at the last `read`, and return their original versions."""
        places = {f"(table {name})" for name, large in self._large.items() if large.pin_updated_rows(template)}
        return [row for row in self.read(template) if row.place in places] if places else []

    def _list(self, connection: Connection[Any]) -> list[_Table]:
        tables = [_Table(*row) for row in connection.execute(_TABLES)]
        self.unmatched = [name for name in self.unmatched if not any(table.matches(name) for table in tables)]
        tables = [table for table in tables if not any(map(table.matches, self._ignored))]
        if hidden := next((table.name for table in tables if table.has_hidden_rows), None):
            raise NotChecked(
                f"row-level security may hide rows of the table {hidden}. Add --ignore-table {hidden}, or as a "
                f"superuser, run: ALTER ROLE {Identifier(connection.info.user).as_string(connection)} BYPASSRLS"
            )
        return tables

    def _effects(self, connection: Connection[Any], table: _Table) -> list[Content]:
        if table.name in self._large:
            rows = self._large[table.name].changed_rows(connection)
        else:
            rows = table.select(connection, "select {key}, {row} from {rows} limit {most}", most=MAX_ROWS + 1)
        if len(rows) > MAX_ROWS:
            raise NotChecked(
                f"the service changed more than {MAX_ROWS} rows of the table {table.name}. "
                f"Run its migrations on the original first, or add --ignore-table {table.name}"
            )
        # An ORM declares a serial column even if the service sets it, so only the use of the sequence counts.
        before = self._sequences.get(table.oid, {})
        serials = frozenset(f"value.{column}" for column, last in table.sequences.items() if last != before.get(column))
        return [table.effect(row, serials) for _, row in sorted(rows)]
