"""The end of a pytest test with and without `kafka_quiet`, and which tests a crash concerns.

No test here races a program: each waits for the event that it needs. `bench/verdict_suite` has the races.
"""

import re
from itertools import product

import pytest

from tests.testing.pytest_runs import run

pytestmark = pytest.mark.slow

CONFTEST = """
import time
import pytest
from blumfeld.testing.services import verdict

verdict.sleep = lambda seconds: print(f"<waits {seconds}>")

def ended(service):
    while "is running" in repr(service):
        time.sleep(0.01)
    return service
"""


def failed_tests(output):
    return re.findall(r"^FAILED \S+::test_(\S+)", output, re.MULTILINE)


CRASHES = """
import pytest
from blumfeld.testing import ServiceFailed
from conftest import ended

def test_unnoticed(kafka):
    ended(kafka.run(["sh", "-c", "exit 3"]))
    ended(kafka.run(["sh", "-c", "exit 4"]))

def test_unrelated():
    pass

def test_restarted(kafka, tmp_path):
    service = ended(kafka.run(["sh", "-c", "mkdir once && echo planned && exit 5; exec sleep 100"], cwd=tmp_path))
    service.kill()
    service.start()
    kafka.wait_until(lambda: True)

def test_raised(kafka):
    ended(kafka.run("false"))
    with pytest.raises(ServiceFailed):
        kafka.wait_until(lambda: True)

def test_expected(kafka):
    assert ended(kafka.run("false")).wait() == 1

def test_stopped(kafka):
    service = kafka.run(["sh", "-c", "trap 'exit 7' TERM; echo ready; sleep 100 & wait"])
    kafka.wait_until(lambda: service.output)
    assert service.stop() == 7

@pytest.mark.kafka(quiet=0)
def test_marked(kafka):
    ended(kafka.run("false"))

def test_thread(kafka):
    kafka.run(["python", "-c", "import threading; threading.Thread(target=int, args='x').start()"]).wait()
"""


@pytest.mark.parametrize("options", [[], ["-o", "kafka_quiet=0.2"]], ids=["without", "with"])
def test_an_unraised_crash_fails_its_test_only_with_the_option(tmp_path, options):
    output = run(tmp_path, "-rf", *options, conftest=CONFTEST, test_it=CRASHES, code=bool(options))
    assert failed_tests(output) == (["unnoticed", "restarted"] if options else [])
    noted = re.findall(r"test_(\w+): no wait or assertion noticed", output)
    assert noted == (["marked"] if options else ["unnoticed", "unnoticed", "restarted", "marked"])
    assert "exited with code 5. Its last lines:\n  planned" in output
    assert output.count("Set kafka_quiet") == (not options)
    assert re.search(r"test_thread: it passed, but .*\n  Exception in thread.*\n  ValueError", output)


WAITS = """
import pytest

@pytest.fixture(autouse=True)
def trace(request):
    print(f"<{request.node.name}>")
    yield

@pytest.fixture
def service(kafka):
    with kafka.run("sleep 100"):
        yield
        print("<teardown>")

@pytest.fixture
def broken(kafka):
    raise ValueError

def test_passed(service): pass
def test_failed(service): assert False
def test_setup(broken): pass
def test_no_fixture(): pass

@pytest.mark.kafka(quiet=3)
def test_block(kafka, kafka_broker):
    assert kafka.cluster is kafka_broker
    with kafka.run("echo <echoed>") as service:
        service.wait()

@pytest.mark.kafka(quiet=-1)
def test_invalid(kafka): pass
"""


def test_each_test_with_a_fixture_waits_once_before_its_teardown(tmp_path):
    (tmp_path / "pyproject.toml").write_text('[tool.pytest.ini_options]\nkafka_quiet = 0.2\nblumfeld_env = ["BROKERS"]')
    output = run(tmp_path, "-s", "-c", "pyproject.toml", conftest=CONFTEST, test_it=WAITS, code=1)
    assert re.findall(r"<(.+)>\n", output.partition("= ERRORS =")[0]) == [
        *("test_passed", "waits 0.2", "teardown"),
        *("test_failed", "waits 0.2", "teardown"),
        *("test_setup", "waits 0.2"),
        "test_no_fixture",
        *("test_block", "echoed", "waits 3", "waits 3"),
        "test_invalid",
    ]
    assert "quiet: expected a finite time of 0 seconds or more, got -1" in output


USES = """
from blumfeld.testing import Cluster

def test_with(kafka_group): pass

def test_own_cluster():
    with Cluster() as cluster, cluster.isolated("records"):
        cluster.run("true")

def test_without(): pass
"""


def test_an_invalid_option_fails_the_tests_that_it_applies_to(tmp_path):
    output = run(tmp_path, "-rf", "-o", "kafka_quiet=200ms", test_it=USES, code=1)
    assert failed_tests(output) == ["with", "own_cluster"]
    assert "kafka_quiet: expected a number of seconds" in output


MARKED = """
import pytest

@pytest.mark.kafka(quiet=1)
def test_no_fixture(): pass

@pytest.mark.blumfeld(quiet=2)
def test_long(kafka_group): pass

@pytest.mark.kafka(quiet=3)
def test_short(kafka_group): pass
"""


@pytest.mark.parametrize("options", [[], ["-o", "kafka_quiet=0"]], ids=["without", "with"])
def test_a_mark_that_the_project_registers_is_applied_or_noted(tmp_path, options):
    output = run(tmp_path, "-s", "-o", "markers=kafka: needs Kafka", *options, conftest=CONFTEST, test_it=MARKED)
    assert re.findall(r"<waits (.)", output) == (["2", "3"] if options else ["2"])
    assert re.findall(r"test_(\w+): Blumfeld ignored", output) == ([] if options else ["short"])


OWNERS = """
import pytest
from conftest import ended

@pytest.fixture(scope="session")
def service(kafka_session):
    return ended(kafka_session.run("false"))

@pytest.fixture(scope="module", params=["false", "true"])
def command(request):
    return request.param

@pytest.fixture(scope="module")
def chosen(kafka_session, command):
    return ended(kafka_session.run(command))

@pytest.fixture(scope="session")
def dynamic(kafka_session):
    return ended(kafka_session.run("false"))

@pytest.fixture(scope="session")
def sleeper(kafka_session):
    service = kafka_session.run(["sh", "-c", "echo early line; exec sleep 100"])
    kafka_session.wait_until(lambda: service.output)
    return service

@pytest.fixture(scope="session")
def unready(kafka_session):
    kafka_session.run("false", reads="orders")

@pytest.fixture(scope="session")
def wrapper(request):
    return request.getfixturevalue("dynamic")

def test_crash(kafka, service): kafka.wait_until(lambda: True)

class TestSameName:
    @pytest.fixture
    def service(self): pass
    def test_same_name(self, kafka, service): kafka.wait_until(lambda: True)

class TestOverride:
    @pytest.fixture
    def service(self, service): pass
    def test_override(self, service): pass

def test_parameter(kafka, chosen): kafka.wait_until(lambda: True)
def test_first_request(request): request.getfixturevalue("dynamic")
def test_no_request(kafka): kafka.wait_until(lambda: True)
def test_second_request(request): request.getfixturevalue("dynamic")
def test_wrapper(wrapper): pass
def test_cached_wrapper(wrapper): pass
def test_stop(sleeper): sleeper.stop()
def test_after_stop(kafka, sleeper, kafka_topic): kafka.assert_produced(kafka_topic, times=0)
def test_silent(sleeper): assert False
def test_unready(kafka, unready): pass
"""


def test_a_shared_program_concerns_only_the_tests_of_its_definition_and_parameters(tmp_path):
    output = run(tmp_path, "-rf", conftest=CONFTEST, test_it=OWNERS, code=1)
    assert failed_tests(output) == [
        "crash",
        "override",
        "parameter[false]",
        "second_request",
        "wrapper",
        "cached_wrapper",
        "silent",
    ]
    assert re.search(r"test_after_stop: a negative assertion passed while .* was not running", output)
    assert "printed nothing during this test. Its last lines before that:\n  early line" in output
    setup_report = output.partition("= FAILURES =")[0]
    assert "orders: end offsets {0: 0}" in setup_report
    assert "name its variables in the ini option blumfeld_env" in setup_report


CHAIN = """
@pytest.fixture(scope="session")
def service_{n}(kafka_session): return ended(kafka_session.run("false"))
@pytest.fixture(scope="session")
def middle_{n}{middle}
@pytest.fixture(scope="session")
def outer_{n}{outer}
@pytest.fixture(scope="session")
def unrelated_{n}(request, factory): pass

def test_earlier_{n}{earlier}
def test_first_{n}(outer_{n}, unrelated_{n}, tmp_path, {also}): pass
def test_cached_{n}(outer_{n}): pass
def test_later_{n}{outer}
def test_unrelated_{n}(kafka_session, unrelated_{n}, tmp_path): kafka_session.wait_until(lambda: True)
"""
REQUESTS = ("({}): pass", "(request): request.getfixturevalue('{}')", "(factory): factory('{}')")
FACTORY = """
import pytest
from conftest import ended

@pytest.fixture(scope="session")
def factory(request): return lambda name: request.getfixturevalue(name)
"""


def test_a_shared_program_concerns_the_fixtures_that_have_requested_it_in_any_way(tmp_path):
    cases = list(product(REQUESTS, REQUESTS, [*REQUESTS, "(): pass"], ["", "{}"]))
    suite = FACTORY
    for n, (outer, *of_service) in enumerate(cases):
        middle, earlier, also = (each.format(f"service_{n}") for each in of_service)
        suite += CHAIN.format(n=n, outer=outer.format(f"middle_{n}"), middle=middle, earlier=earlier, also=also)
    failed = failed_tests(run(tmp_path, "-rf", "--tb=no", conftest=CONFTEST, test_it=suite, code=1))
    expected = [f"{name}_{n}" for n in range(len(cases)) for name in ("cached", "later")]
    assert [name for name in failed if not name.startswith("first")] == expected


REVIVED = """
import time
import pytest
from blumfeld.testing import ServiceFailed
from blumfeld.testing.services import sharing
from conftest import ended

@pytest.fixture(scope="session")
def shared(kafka_session):
    return kafka_session.run(["sh", "-c", "until rmdir poison 2> /dev/null; do sleep 0.02; done; exit 3"])

@pytest.fixture
def crash(shared, pytestconfig):
    shared.kill()
    shared.start()
    return lambda: ((pytestconfig.rootpath / "poison").mkdir(), ended(shared))

def test_other_reason(crash):
    assert not crash()

@pytest.mark.kafka(quiet=0)
def test_unobserved(crash, pytestconfig):
    tree = sharing.programs[0]._tree  # every public call would notice the exit
    (pytestconfig.rootpath / "poison").mkdir()
    while tree.exit_code is None:
        time.sleep(0.01)

@pytest.mark.parametrize("run", [1, 2])
def test_planned(kafka, crash, run):
    crash()
    with pytest.raises(ServiceFailed):
        kafka.wait_until(lambda: True)
"""


def test_an_earlier_tests_crash_does_not_fail_a_test_whose_fixture_restarts_the_program(tmp_path):
    output = run(tmp_path, "-rf", "-o", "kafka_quiet=0.2", conftest=CONFTEST, test_it=REVIVED, code=1)
    assert failed_tests(output) == ["other_reason"]


DEAD_CONSUMER = """
import pytest
from blumfeld.testing.services import consumer_checks

consumer_checks.REJOIN_TIMEOUT_S = 0
SERVICE = '''
import os
from confluent_kafka import Consumer

consumer = Consumer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "group.id": "shop"})
consumer.subscribe(["orders"])
while True:
    if consumer.poll(0.1) is not None:
        consumer.unsubscribe()
'''

@pytest.fixture
def unsubscribed(kafka):
    kafka.run(["python", "-c", SERVICE], reads="orders")
    kafka.produce("orders", "leave")
    kafka.wait_until(lambda: not kafka.members("shop"))

def test_without_the_option(unsubscribed): pass

@pytest.mark.kafka(quiet=0.2)
def test_after_a_fault(kafka, unsubscribed):
    kafka.cluster.fault("fetch", delay=1).undo()

@pytest.mark.kafka(quiet=0.2)
def test_with_the_option(unsubscribed): pass
"""


def test_a_consumer_that_has_left_its_group_fails_the_test(tmp_path):
    output = run(tmp_path, "-rf", conftest=CONFTEST, test_it=DEAD_CONSUMER, code=1)
    assert failed_tests(output) == ["with_the_option"]
    assert re.search(r"stopped reading orders: .*call wait\(\).*@pytest.mark.kafka\(quiet=0\)", output)
