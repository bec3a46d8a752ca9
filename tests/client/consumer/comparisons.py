"""Applies every comparison operator of the filter language to one record."""

from __future__ import annotations

from blumfeld.client.consumer.filters import Filter

OPERATORS = ("<", "<=", "=", "!=", ">=", ">")
TRUE_OPERATORS = {"<": {"<", "<=", "!="}, "=": {"<=", "=", ">="}, ">": {">", ">=", "!="}}
"""The operators that match if a value is less than, equal to or greater than the operand."""


def true_operators(field, operand, content):
    """Return the operators with which a field matches an operand."""
    return {operator for operator in OPERATORS if Filter(f'{field}{operator}"{operand}"').matches(content)}
