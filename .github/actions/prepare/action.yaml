name: Prepare the runner
description: Provides the disk space, Go and micromamba for `cargo xtask test` and its long suites
runs:
  using: composite
  steps:
    # A runner guarantees only 14 GB of free space.
    - run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /usr/share/swift /opt/hostedtoolcache/CodeQL
      shell: bash
    - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
      with:
        go-version-file: tests/cluster/modules/kubernetes/go.mod
        cache: false
    # Without micromamba, Kubernetes is compiled, and MySQL and the newest PostgreSQL are not tested.
    - run: |
        "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba
        sudo ln -s "$RUNNER_TEMP/mamba/bin/micromamba" /usr/local/bin/
      shell: bash
