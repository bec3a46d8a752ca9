name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # release.yml

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }} # runs for main and for a release finish

jobs:
  quick:
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04]
        python: ["3.11", "3.15"]
        include:
          - os: macos-latest
            python: "3.13"
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
          cache: pip
          cache-dependency-path: constraints.txt
      - name: Allow user namespaces
        if: runner.os == 'Linux'
        run: .github/allow-user-namespaces
      - run: make check
        if: runner.os == 'Linux'
      - run: make test
      - run: make test-install
        if: matrix.python == '3.11' # the lowest dependencies have no wheels for newer versions
      - run: make smoke ARGS=latest
        if: runner.os == 'Linux'

  system:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
          cache: pip
          cache-dependency-path: constraints.txt
      - name: Allow user namespaces
        run: .github/allow-user-namespaces
      - run: make test-system

  compiled:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
          cache: pip
          cache-dependency-path: constraints.txt
      - run: make test-compiled

  interop:
    runs-on: ubuntu-24.04 # has Maven, Go, Node.js and Chromium
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
          cache: pip
          cache-dependency-path: constraints.txt
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: "17"
      - name: Allow user namespaces
        run: .github/allow-user-namespaces
      - run: sudo apt-get update -qq && sudo apt-get install -qq postgresql redis-server
      - run: make test-interop ARGS=--require-java

  image:
    runs-on: ${{ matrix.os }}
    timeout-minutes: 15
    strategy:
      fail-fast: false
      matrix:
        include:
          - { arch: amd64, os: ubuntu-24.04 }
          - { arch: arm64, os: ubuntu-24.04-arm }
    steps:
      - uses: actions/checkout@v7
      - run: >-
          docker build --build-arg BLUMFELD_REQUEST_PATH=compiled --tag blumfeld
          --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" .
      - run: docker run --rm --env BLUMFELD_REQUEST_PATH=compiled --entrypoint blumfeld blumfeld --version
      - name: Produce and consume a record in the container, under an arbitrary UID
        shell: bash
        run: |
          docker run --detach --name broker --user 12345:0 --env KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092 blumfeld
          timeout 60 sh -c 'until docker exec broker blumfeld health; do sleep 1; done'
          echo hello | docker exec --interactive broker blumfeld produce greetings
          test "$(docker exec broker blumfeld consume greetings --from-start)" = hello
      - run: docker logs broker
        if: failure()
      - name: Keep the tested image for the release
        if: github.ref_type == 'tag'
        run: docker save --output ${{ matrix.arch }}.tar blumfeld
      - uses: actions/upload-artifact@v7
        if: github.ref_type == 'tag'
        with:
          name: image-${{ matrix.arch }}
          path: ${{ matrix.arch }}.tar
          if-no-files-found: error

  compose:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.13"
      - run: python -m pip install --constraint constraints.txt confluent-kafka kafka-python
      - run: docker compose up --wait
      - name: Check that the build did not fall back to the plain form
        run: docker compose exec -T --env BLUMFELD_REQUEST_PATH=compiled broker-1 blumfeld --version
      - name: Stop a broker, and read every record with both Python clients
        run: python tests/smoke/broker_failure.py localhost:19092,localhost:29092,localhost:39092 'docker compose stop broker-1'
      - run: docker compose logs
        if: failure()

  wheel:
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.13"
      - run: python -m tests.smoke native
      - name: Run a crash test, which only the buggy service must fail
        if: runner.os == 'macOS'
        working-directory: examples/crash_test
        run: |
          python -m pip install ../.. confluent-kafka
          crash_test() { blumfeld crash-test --input orders=orders.jsonl --scenario hold-output --strict -- python "$1"; }
          crash_test billing_fixed.py
          status=0
          crash_test billing.py || status=$?
          test "$status" = 3
