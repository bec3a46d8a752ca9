# Publishes a version after all tests and builds have passed.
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

  tests: # also builds the images
    needs: version
    uses: ./.github/workflows/ci.yml

  wheels:
    needs: version
    uses: ./.github/workflows/wheels.yml

  publish-package:
    needs: [tests, wheels]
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
      - name: Push both images under one tag
        run: |
          name="ghcr.io/${GITHUB_REPOSITORY,,}" # image names must be lower case
          version="${GITHUB_REF_NAME#v}"
          for arch in amd64 arm64; do
            docker load --input "$arch.tar"
            docker tag blumfeld "$name:$version-$arch"
            docker push "$name:$version-$arch"
          done
          tags=(--tag "$name:$version")
          if [[ $version =~ ^[0-9.]+$ ]]; then # not a pre-release
            tags+=(--tag "$name:latest")
          fi
          docker buildx imagetools create "${tags[@]}" "$name:$version-amd64" "$name:$version-arm64"
