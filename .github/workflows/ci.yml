name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.15"]
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
          cache: pip
          cache-dependency-path: constraints.txt
      - name: Allow user namespaces
        run: .github/allow-user-namespaces
      - run: make check
      - run: make test
      - run: make test-install
        if: matrix.python == '3.11' # the lowest dependencies have no wheels for newer versions
      - run: make smoke ARGS=latest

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
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - run: docker build --build-arg BLUMFELD_KERNEL=compiled --tag blumfeld .
      - run: docker run --rm --env BLUMFELD_REQUEST_PATH=compiled --entrypoint blumfeld blumfeld --version
      - name: Produce and consume a record in the container
        shell: bash
        run: |
          docker run --detach --name broker --env KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092 blumfeld
          timeout 60 sh -c 'until docker exec broker blumfeld health; do sleep 1; done'
          echo hello | docker exec --interactive broker blumfeld produce greetings
          test "$(docker exec broker blumfeld consume greetings --from-start)" = hello
      - run: docker logs broker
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
