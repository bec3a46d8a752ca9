"""A call to several control ports takes one round trip, and leaves out the nodes that do not respond."""

from types import SimpleNamespace

from blumfeld.control import client


def test_all_requests_are_sent_before_a_response_is_read(monkeypatch):
    class Connection:
        def __init__(self, host, port, timeout):
            self.host = host

        def request(self, *_):
            if self.host == "refusing":
                raise ConnectionRefusedError
            events.append("send")

        def getresponse(self):
            events.append("read")
            if self.host == "silent":
                raise TimeoutError
            return SimpleNamespace(status=200, read=f'"{self.host}"'.encode)

        def close(self):
            closed.add(self.host)

    events, closed, hosts = [], set(), ("first", "refusing", "silent", "last")
    monkeypatch.setattr(client, "http_client", lambda: SimpleNamespace(HTTPConnection=Connection))
    controls = [client.Control(f"http://{host}:1/") for host in hosts]
    unavailable = [client.Control(None), client.Control("http://paused:1/", is_paused=lambda: True)]
    assert client.call_each([*unavailable, *controls], "node") == ["first", "last"]
    assert events == ["send"] * 3 + ["read"] * 3
    assert closed == set(hosts)
