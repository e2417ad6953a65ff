# Runs .ci/run for pull requests. The job has no secrets, and its token can only read the repository.
name: ci

on:
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The checks install Debian's packages as root, and some old clients need its Python 3.11. The tests of the images start a
    # Docker engine of their own. It needs privileges, control groups, and a /tmp that is not on an overlay file system.
    container:
      image: rust:1.100-bookworm
      options: >-
        --init --shm-size 4g --ulimit nofile=65536 --sysctl net.ipv6.conf.lo.disable_ipv6=0
        --privileged --cgroupns host --volume /tmp
    env:
      DEBIAN_FRONTEND: noninteractive
      LANG: C.UTF-8
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install the tools that the checks do not install themselves
        run: |
          # The checkout belongs to the runner's user.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          apt-get update
          apt-get install -y --no-install-recommends cmake iproute2 maven procps \
            python-is-python3 python3-dev python3-pip python3-venv systemd
          # Debian's Maven only fetches the current one.
          mvn -q -B org.apache.maven.plugins:maven-dependency-plugin:3.11.0:unpack \
            -Dartifact=org.apache.maven:apache-maven:3.10.3:tar.gz:bin -DoutputDirectory=/opt -DmarkersDirectory="$RUNNER_TEMP"
          echo /opt/apache-maven-3.10.3/bin >> "$GITHUB_PATH"
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          package-manager-cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/run 2>&1 | tee "$RUNNER_TEMP/ci.log"
      # .ci/run succeeds even if it skips a step.
      - name: Warn about skipped steps
        run: sed -n 's/^SKIPPED:/::warning::Skipped steps:/p' "$RUNNER_TEMP/ci.log"
