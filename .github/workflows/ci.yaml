# Checked with actionlint, but it has not run on GitHub.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tests:
    name: ${{ matrix.command }}
    runs-on: ubuntu-latest
    # scripts/programs installs Debian's packages, as root.
    container:
      image: debian:bookworm
      # Tests of clusters make network namespaces, and those of disks mount small ones.
      # Those of containers make a cgroup beside their own.
      options: --init --privileged --cgroupns=host --shm-size=1g
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        command: >-
          ${{ fromJSON(contains(fromJSON('["schedule", "workflow_dispatch"]'), github.event_name)
          && '["scripts/test --nightly tests/e2e",
          "scripts/test --nightly tests/e2e_cluster",
          "scripts/test --nightly tests/simulation",
          "scripts/test --nightly tests/containers",
          "scripts/test --nightly --ignore tests/containers --ignore tests/e2e --ignore tests/e2e_cluster --ignore tests/simulation"]'
          || '[".ci/run"]') }}
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends bzip2 ca-certificates curl git python3 python3-venv
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # tests of upgrades install earlier releases
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: ${{ matrix.command }}

  image:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - run: docker build --tag loki-py .
      - name: Store a line, and find it
        run: |
          docker run --detach --publish 127.0.0.1:3100:3100 loki-py
          api=http://127.0.0.1:3100
          curl --fail --silent --retry 30 --retry-delay 2 --retry-all-errors "$api/ready"
          curl --fail --silent --data-binary 'first line' "$api/loki/api/v1/lines?label=app=ci"
          curl --fail --silent --get --data-urlencode 'query={app="ci"}' "$api/loki/api/v1/query_range" |
            grep --quiet 'first line'
      - name: Save the image of a release
        if: github.ref_type == 'tag'
        run: |
          docker tag loki-py "loki-py:$(scripts/version)"
          docker save --output loki-py-image.tar "loki-py:$(scripts/version)"
      - uses: actions/upload-artifact@v4
        if: github.ref_type == 'tag'
        with:
          name: image
          path: loki-py-image.tar

  wheels:
    if: github.ref_type == 'tag'
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - name: Check that the tag names the version
        run: test "$GITHUB_REF_NAME" = "v$(scripts/version)"
      - run: python3 -m pip wheel --no-deps --wheel-dir dist . ./python-client
      - uses: actions/upload-artifact@v4
        with:
          name: wheels
          path: dist/*.whl
