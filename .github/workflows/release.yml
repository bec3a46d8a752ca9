# Publishes a version after all tests and builds have passed on Linux x86-64.
# docs/internals/releasing.md lists what the owner sets up once.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v7
      - run: .github/check-version "$GITHUB_REF_NAME"

  linux:
    needs: version
    uses: ./.github/workflows/wheels.yml
    with:
      os: ubuntu-24.04

  other-platforms: # a platform that fails uploads no wheels, so its users get the pure wheel
    needs: version
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04-arm, macos-latest, windows-latest]
    uses: ./.github/workflows/wheels.yml
    with:
      os: ${{ matrix.os }}

  publish-package:
    needs: [linux, other-platforms]
    if: ${{ !cancelled() && needs.linux.result == 'success' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: pypi
    permissions:
      id-token: write # trusted publishing
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - uses: pypa/gh-action-pypi-publish@release/v1

  publish-image:
    needs: publish-package # so that the rules of the environment `pypi` also protect the image
    # By default, a failure of other-platforms would skip this job too.
    if: ${{ !cancelled() && needs.publish-package.result == 'success' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: image-*
          merge-multiple: true
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - name: Push the images under one tag
        run: |
          name="ghcr.io/${GITHUB_REPOSITORY,,}" # image names must be lower case
          version="${GITHUB_REF_NAME#v}"
          images=()
          for archive in *.tar; do # arm64.tar is missing if its build or test failed
            image="$name:$version-${archive%.tar}"
            docker load --input "$archive"
            docker tag blumfeld "$image"
            docker push "$image"
            images+=("$image")
          done
          tags=(--tag "$name:$version")
          if [[ $version =~ ^[0-9.]+$ ]]; then # not a pre-release
            tags+=(--tag "$name:latest")
          fi
          docker buildx imagetools create "${tags[@]}" "${images[@]}"
