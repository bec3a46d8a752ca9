"""Counts the requests of a client, as a measure of cost that does not depend on machine load."""

from collections import Counter


def count_requests(client):
    """Return a live count of the requests that a `ClusterClient` sends from now on, by the name of the API."""
    counts = Counter()

    def counted(send, position):
        def send_counted(*arguments, **options):
            counts[type(arguments[position]).__name__.removesuffix("Request")] += 1
            return send(*arguments, **options)

        return send_counted

    client.any_broker = counted(client.any_broker, 0)
    client.broker, client.tell_broker = counted(client.broker, 1), counted(client.tell_broker, 1)
    return counts
