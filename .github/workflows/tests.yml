# Runs the jobs that apply to one platform.
name: Tests

on:
  workflow_call: # ci.yml and wheels.yml
    inputs:
      os:
        description: The label of the runner
        type: string
        required: true

permissions:
  contents: read

jobs:
  quick:
    if: inputs.os == 'ubuntu-24.04' || inputs.os == 'macos-latest'
    runs-on: ${{ inputs.os }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        python: ${{ fromJSON(inputs.os == 'macos-latest' && '["3.13"]' || '["3.11", "3.12", "3.13", "3.14", "3.15"]') }}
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
    if: inputs.os == 'ubuntu-24.04'
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.13", "3.15"] # the oldest, the image's and the newest
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
          cache: pip
          cache-dependency-path: constraints.txt
      - name: Allow user namespaces
        run: .github/allow-user-namespaces
      - run: make test-system

  compiled:
    if: inputs.os == 'ubuntu-24.04'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
          cache: pip
          cache-dependency-path: constraints.txt
      - run: MYPYC_OPT_LEVEL=2 make test-compiled # as in the published wheels

  interop:
    if: inputs.os == 'ubuntu-24.04'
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
    if: startsWith(inputs.os, 'ubuntu')
    runs-on: ${{ inputs.os }}
    timeout-minutes: 15
    env:
      ARCH: ${{ endsWith(inputs.os, '-arm') && 'arm64' || 'amd64' }}
    steps:
      - uses: actions/checkout@v7
      - run: >-
          docker build --build-arg BLUMFELD_REQUEST_PATH=compiled --build-arg MYPYC_OPT_LEVEL=2 --tag blumfeld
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
        run: docker save --output "$ARCH.tar" blumfeld
      - uses: actions/upload-artifact@v7
        if: github.ref_type == 'tag'
        with:
          name: image-${{ env.ARCH }}
          path: ${{ env.ARCH }}.tar
          if-no-files-found: error

  compose:
    if: inputs.os == 'ubuntu-24.04'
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
    if: inputs.os == 'macos-latest' || inputs.os == 'windows-latest'
    runs-on: ${{ inputs.os }}
    timeout-minutes: 20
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
