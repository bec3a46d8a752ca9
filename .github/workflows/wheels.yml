# Tests one platform, and builds its compiled wheels if the tests pass.
name: Wheels

on:
  workflow_call: # release.yml
    inputs:
      os:
        description: The label of the runner
        type: string
        required: true
  workflow_dispatch:
    inputs:
      os:
        description: The label of the runner
        type: string
        default: ubuntu-24.04

permissions:
  contents: read

jobs:
  tests: # also builds the image
    uses: ./.github/workflows/tests.yml
    with:
      os: ${{ inputs.os }}

  pure: # the sdist, and a wheel for the platforms that have no compiled one
    if: inputs.os == 'ubuntu-24.04'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.13"
      - run: python -m pip install build twine
      - run: BLUMFELD_KERNEL=interpreted python -m build # builds the wheel from the sdist
      - run: python -m twine check --strict dist/*.tar.gz dist/*-py3-none-any.whl
      - uses: actions/upload-artifact@v7
        with:
          name: dist-pure
          path: dist/
          if-no-files-found: error

  compiled:
    needs: tests
    runs-on: ${{ inputs.os }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.13"
      - run: python -m pip install "cibuildwheel>=3" twine
      - run: python -m cibuildwheel --output-dir dist # configured in pyproject.toml
      - run: python -m twine check --strict dist/*.whl
        shell: bash
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ inputs.os }}
          path: dist/*.whl
          if-no-files-found: error
