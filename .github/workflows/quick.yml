name: Quick tier

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: quick-${{ github.ref }}
  cancel-in-progress: true

jobs:
  shard:
    strategy:
      fail-fast: false
      matrix:
        shard: [quick, lints]
    uses: ./.github/workflows/shard.yml
    with:
      shard: ${{ matrix.shard }}
