# Tests every change, and runs the long suites each night, for a tag, and on request.
# A tag such as v0.1.0 is released once they have passed: `cargo xtask release` makes the files, and this signs and publishes them.
name: CI
on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      depth:
        description: The size of the long suites' campaigns
        type: choice
        options: [release, search]
        default: release
permissions:
  contents: read

jobs:
  # It needs neither root nor a server, so that only the state machine can turn it red.
  verification:
    name: proptest-based transition verification
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          persist-credentials: false
      - uses: actions/cache@cdf6c1fa76f9f475f3d7449005a359c84ca0f306 # v5.0.3
        with:
          path: |
            ~/.cargo/registry
            target
          key: verification-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml') }}
      # Only the dependencies may come from the cache, because cargo recognizes changes of our code by their time.
      - run: cargo clean --locked --package rivven-fsm
      - name: Verify transitions, guards and properties
        shell: bash # with pipefail
        run: cargo test --locked --package rivven-fsm --test fsm 2>&1 | tee "$RUNNER_TEMP/verification"
      - name: Summarize what was reached
        if: ${{ !cancelled() }}
        run: |
          {
            echo '## Transition verification'
            grep -E '^(Rivven[A-Za-z]+: [0-9]|test result:)' "$RUNNER_TEMP/verification" | sort | sed 's/^/- /'
            printf '%s\n' '' '<details><summary>How often each was reached</summary>' '' '```'
            grep -E '^(Rivven[A-Za-z]+: [0-9]+ fixed| *[0-9]+  (edge|guard|step|property) )' "$RUNNER_TEMP/verification"
            printf '%s\n' '```' '</details>'
          } >>"$GITHUB_STEP_SUMMARY"

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      # As root, because it installs packages and starts a Kubernetes.
      - run: sudo env "PATH=$PATH" "HOME=$HOME" .ci/run

  # The suites of `cargo xtask check-release`. The benchmarks run nowhere here, because a shared runner is not idle.
  long:
    if: github.ref_type == 'tag' || github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        suite: [proofs, model, broker, worker, statements, databases, cluster, serial, nodes, soak, image, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          persist-credentials: false
          fetch-depth: 0 # the suite `serial` builds the last release
      - uses: ./.github/actions/prepare
      - run: sudo env "PATH=$PATH" "HOME=$HOME" cargo xtask test --long ${{ matrix.suite }} --depth "$DEPTH"
        env:
          DEPTH: ${{ inputs.depth || (github.event_name == 'schedule' && 'search' || 'release') }}

  # A release does not wait for these, because each emulated machine can take 90 minutes.
  machines:
    if: github.event_name == 'schedule'
    strategy:
      fail-fast: false
      matrix:
        part: [stock Debian 12, stock Debian 13]
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: sudo env "PATH=$PATH" "HOME=$HOME" cargo xtask test --long machines --only "${{ matrix.part }}"

  doc:
    if: github.ref_type == 'tag' || github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: cargo xtask doc

  # The README's commands as they are written, with the runner's Docker, kind, kubectl and Helm.
  quick-start:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          persist-credentials: false
      - run: |
          awk '/^## / { section = $0 } /^```/ { code = /sh$/; next } code && section == "## Quick start"' README.md >"$RUNNER_TEMP/commands"
          grep -q order_id "$RUNNER_TEMP/commands"
          bash -eux "$RUNNER_TEMP/commands"
      - if: failure()
        run: kubectl describe pods,rivven --all-namespaces

  # Otherwise only a release would show that a program does not compile there.
  macos:
    runs-on: macos-15
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          persist-credentials: false
      - run: cargo check --locked --package kubectl-rivven --package rivven-backup --package rivven-worker

  # Nobody has run these on macOS yet, so a failure blocks nothing.
  macos-tests:
    runs-on: macos-15
    continue-on-error: true
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          persist-credentials: false
      - run: cargo build --locked
      - run: cargo xtask demo
      - run: cargo test --locked --no-fail-fast

  programs:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    strategy:
      matrix:
        include:
          - { target: x86_64-unknown-linux-gnu, runner: ubuntu-24.04 }
          - { target: aarch64-unknown-linux-gnu, runner: ubuntu-24.04-arm }
          - { target: x86_64-apple-darwin, runner: macos-15-intel }
          - { target: aarch64-apple-darwin, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    env:
      TARGET: ${{ matrix.target }}
      # The image holds nothing that a program could be linked to.
      RUSTFLAGS: -C target-feature=+crt-static
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          persist-credentials: false
      - run: RUSTFLAGS='' cargo install cargo-auditable --version 0.7.7 --locked --debug
      - run: cargo auditable build --release --locked --target "$TARGET" --package kubectl-rivven
        if: runner.os == 'macOS'
      - run: cargo auditable build --release --locked --target "$TARGET" --package rivven-operator --package rivven-backup --package rivven-proxy --package rivven-wal-trimmer --package rivven-worker --package kubectl-rivven
        if: runner.os == 'Linux'
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ matrix.target }}
          path: |
            target/${{ matrix.target }}/release/rivven-operator
            target/${{ matrix.target }}/release/rivven-backup
            target/${{ matrix.target }}/release/rivven-proxy
            target/${{ matrix.target }}/release/rivven-wal-trimmer
            target/${{ matrix.target }}/release/rivven-worker
            target/${{ matrix.target }}/release/kubectl-rivven
          if-no-files-found: error

  # It runs the build scripts of many crates, so it has no right to write.
  package:
    needs: [verification, test, long, doc, quick-start, programs]
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          persist-credentials: false
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
        with:
          go-version-file: tests/cluster/modules/kubernetes/go.mod
          cache: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          path: programs
      - name: The changelog has the version of the tag
        run: grep -qxF "## ${GITHUB_REF_NAME#v}" CHANGELOG.md
      - run: cargo xtask advisories
      - run: cargo xtask release --programs programs --out release --registry "ghcr.io/$GITHUB_REPOSITORY_OWNER" --repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release
          path: release
          if-no-files-found: error

  # It runs no code of this repository or its dependencies.
  publish:
    needs: package
    runs-on: ubuntu-24.04
    permissions:
      contents: write # the release and its files
      packages: write # image and charts
      id-token: write # the identity that signs
      attestations: write # provenance
    steps:
      # An image name has no capitals.
      - run: echo "REGISTRY=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" >>"$GITHUB_ENV"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release
          path: release
      - uses: sigstore/cosign-installer@6f9f17788090df1f26f669e9d70d6ae9567deba6 # v4.1.2
      - name: Publish the images
        id: images
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for name in rivven-operator rivven-worker; do
            podman manifest create "$name"
            for arch in amd64 arm64; do
              podman manifest add "$name" "oci-archive:release/$name-$version-image-$arch.tar"
            done
            podman manifest push --all --digestfile digest "$name" "docker://$REGISTRY/$name:$version"
            cosign sign --yes "$REGISTRY/$name@$(cat digest)"
            cosign attest --yes --type cyclonedx --predicate "release/$name-$version-image.cdx.json" "$REGISTRY/$name@$(cat digest)"
            echo "$name=$(cat digest)" >>"$GITHUB_OUTPUT"
          done
      - uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-name: ${{ env.REGISTRY }}/rivven-operator
          subject-digest: ${{ steps.images.outputs.rivven-operator }}
          push-to-registry: true
      - uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-name: ${{ env.REGISTRY }}/rivven-worker
          subject-digest: ${{ steps.images.outputs.rivven-worker }}
          push-to-registry: true
      - uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-path: release/*
      - name: Publish charts and files
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          for chart in release/*.tgz; do
            helm push "$chart" "oci://$REGISTRY/charts" >pushed 2>&1 || { cat pushed; exit 1; }
            name=$(basename "$chart" "-${GITHUB_REF_NAME#v}.tgz")
            cosign sign --yes "$REGISTRY/charts/$name@$(sed -n 's/^Digest: //p' pushed)"
          done
          cosign sign-blob --yes --bundle release/SHA256SUMS.sigstore.json release/SHA256SUMS
          gh release create "$GITHUB_REF_NAME" release/* --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes
