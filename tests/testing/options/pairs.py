"""Chooses a few combinations of options in which every pair of values occurs."""

import random
from itertools import combinations

CANDIDATES = 10
"""The number of rows that are built for each one that is kept. More candidates give a shorter table."""


def pairwise(options, seed):
    """Return rows that map each option to one of its values. Each row greedily covers the most missing pairs.

    A tie goes to the earlier value, so list the cheapest value first.
    """
    entropy = random.Random(seed)
    choices = [(name, value) for name, values in options.items() for value in values]
    missing = {frozenset(pair): pair for pair in combinations(choices, 2) if pair[0][0] != pair[1][0]}

    def build_row():
        row = dict(entropy.choice(list(missing.values())))
        for name in entropy.sample(list(options), len(options)):
            values = options[name]
            gains = [sum(frozenset([(name, value), other]) in missing for other in row.items()) for value in values]
            row.setdefault(name, values[gains.index(max(gains))])
        return {name: row[name] for name in options}

    def new_pairs(row):
        return [pair for pair in map(frozenset, combinations(row.items(), 2)) if pair in missing]

    rows = []
    while missing:
        rows.append(max((build_row() for _ in range(CANDIDATES)), key=lambda row: len(new_pairs(row))))
        for pair in new_pairs(rows[-1]):
            del missing[pair]
    return rows
