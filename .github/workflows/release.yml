# Builds, tests and publishes a release for a tag such as v0.6.0. docs/contributing/releasing.md has the settings that it needs.
# The steps are in deploy/release, where the packaging tests run them.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  REGISTRY: ${{ vars.REGISTRY }}

jobs:
  check:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - run: deploy/release check "$GITHUB_REF_NAME"
      - run: cargo install --locked cargo-deny --version 0.19.0
      - run: deploy/release licences

  # The packages are built on the Debian release of the image, because they need the libc of their build machine.
  packages:
    needs: check
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    container: rust:1.100-bookworm
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - uses: astral-sh/setup-uv@v7
      - name: Prepare the container
        run: |
          uv python install --default
          uv python dir --bin >> "$GITHUB_PATH"
          rustup component add clippy rustfmt
          git config --global --add safe.directory "$PWD"
      - run: tests/run
      - run: deploy/package --to "built/${{ matrix.architecture }}"
      - run: deploy/release try-package "built/${{ matrix.architecture }}"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.architecture }}
          path: built/${{ matrix.architecture }}

  # Nothing is published before the packages of both architectures have passed their tests.
  images:
    needs: packages
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: built
      - run: deploy/release image "built/${{ matrix.architecture }}"
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}

  publish:
    needs: images
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: built
      - run: deploy/release assemble built release
      - run: deploy/release publish release
        env:
          GH_TOKEN: ${{ github.token }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
