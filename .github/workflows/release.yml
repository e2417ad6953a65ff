# A tag such as v0.1.0 publishes a release. A run by hand builds and tests the same files, and publishes nothing.
name: release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: linux-amd64, runner: ubuntu-24.04 }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm }
          - { platform: darwin-amd64, runner: macos-15-intel }
          - { platform: darwin-arm64, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    env:
      BINARY: target/dist/${{ matrix.platform }}/ottla
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install Rust
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal
          rustup default "$version"
      - name: Pack the source of the glibc that the binary links
        if: runner.os == 'Linux'
        run: |
          # Ubuntu offers only the source of the current version.
          sudo apt-get update
          sudo apt-get install -y libc6-dev
          mkdir -p target/assets
          packaging/sources target/assets/ottla-glibc-sources-${{ matrix.platform }}.tar libc6-dev
      - name: Test storage
        run: OTTLA_FULL_SWEEPS=1 cargo test --locked -p ottla-storage -p ottla-storage-files -p ottla-storage-state -p ottla-storage-local -p ottla-storage-tools
      - run: packaging/build
      - name: Compare the version with the tag
        if: github.event_name == 'push'
        run: test "$("$BINARY" --version)" = "ottla ${GITHUB_REF_NAME#v}"
      - name: Produce, kill and consume
        run: packaging/smoke "$BINARY"
      - run: packaging/archive "$BINARY" target/assets
      - name: Build the Debian package, and run it under systemd
        if: runner.os == 'Linux'
        run: |
          sudo dpkg --install "$(packaging/debian/build "$BINARY" target/assets)"
          timeout 60 sh -c 'until ottla health; do sleep 1; done'
          ottla topic create greetings
          echo hello | ottla produce greetings
          sudo systemctl restart ottla
          timeout 60 sh -c 'until ottla health; do sleep 1; done'
          test "$(ottla consume greetings --until end)" = hello
          sudo dpkg --purge ottla
      - name: Build and start the images
        if: runner.os == 'Linux'
        run: |
          for target in ottla kafka; do
            docker build -f packaging/image/Dockerfile --target "$target" -t "$target" .
            docker run --pull never --detach --add-host broker:127.0.0.1 --name "$target" "$target"
            timeout 60 sh -c "until docker exec $target /usr/bin/ottla health; do sleep 1; done"
            docker exec "$target" /usr/bin/ottla topic list --bootstrap broker:9092
            docker stop "$target"
          done
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.platform }}
          path: target/assets
          if-no-files-found: error

  packages:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          path: target/assets
          merge-multiple: true
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          package-manager-cache: false
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - name: Build the packages for tests from the tested binaries
        run: |
          for archive in target/assets/ottla-*.tar.gz; do
            tar -xzf "$archive" -C target
            files=target/$(basename "$archive" .tar.gz)
            cp "$files/share/doc/ottla/third-party-notices" "$files/bin"
          done
          packaging/packages target/packages target/ottla-*/bin/ottla
      - name: Try to publish them
        run: |
          pipx install twine
          packaging/publish-packages --dry-run target/packages "file://$RUNNER_TEMP/maven"
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/packages
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: [build, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      PRERELEASE: ${{ contains(github.ref_name, '-') }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          path: target/assets
          merge-multiple: true
      - name: Unpack the tested binaries and their notices
        run: |
          for platform in linux-amd64 linux-arm64; do
            mkdir -p "target/dist/$platform"
            name=ottla-${GITHUB_REF_NAME#v}-$platform
            tar -xzf "target/assets/$name.tar.gz" -C target
            cp "target/$name"/{bin/ottla,share/doc/ottla/third-party-notices} "target/dist/$platform"
          done
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      # The next step reuses this build's layers, so the sources match the programs in the image.
      - name: Pack the sources of Bash, BusyBox and glibc in the Kafka image
        run: |
          docker buildx build -f packaging/image/Dockerfile --target kafka-sources --platform linux/amd64,linux/arm64 \
            --output type=local,dest=target/sources .
          mv target/sources/linux_{amd64,arm64}/*.tar target/assets
      - name: Push the images
        run: |
          push() {
            local tags=(--tag "$2:${GITHUB_REF_NAME#v}")
            [ "$PRERELEASE" = true ] || tags+=(--tag "$2:latest")
            # The Testcontainers modules of Node and Python read the tag as a version of Confluent's image.
            [ "$PRERELEASE" = true ] || [ "$1" != kafka ] || tags+=(--tag "$2:8.0.0")
            docker buildx build --push -f packaging/image/Dockerfile --target "$1" --platform linux/amd64,linux/arm64 \
              --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" "${tags[@]}" .
          }
          push ottla "ghcr.io/${GITHUB_REPOSITORY,,}"
          push kafka "ghcr.io/${GITHUB_REPOSITORY,,}-kafka"
      - name: Publish the files and their checksums
        working-directory: target/assets
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          # GitHub renames files with a tilde, which the packages of pre-releases have.
          for file in *~*; do [ ! -e "$file" ] || mv "$file" "${file//\~/.}"; done
          sha256sum ottla* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag --prerelease="$PRERELEASE" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)." ./*
      # The registries come last, so that a missing token or an outage there does not hold back the release.
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          registry-url: https://registry.npmjs.org
          package-manager-cache: false
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - name: Publish the packages for tests
        env:
          TWINE_USERNAME: __token__
          TWINE_PASSWORD: ${{ secrets.PYPI_TOKEN }}
          NODE_AUTH_TOKEN: ${{ secrets.NPM_TOKEN }}
          GITHUB_TOKEN: ${{ github.token }}
        run: |
          pipx install twine
          packaging/publish-packages target/assets "https://maven.pkg.github.com/$GITHUB_REPOSITORY"
