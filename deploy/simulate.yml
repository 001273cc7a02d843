# An example of a pipeline that runs the simulator, as GitHub and compatible services read it (.github/workflows/simulate.yml).
#
# On every change: the plans that once failed, then 300 fresh seeds. At night: as many as an hour allows.
# An invariant violation fails the job, and is annotated with the command that replays it. The job uploads the report of
# every seed, a minimal plan that violates the same invariant, and its HTML page.
name: simulate

on:
  pull_request:
  schedule:
    - cron: "0 2 * * *"

jobs:
  simulate:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            target
          key: simulate-${{ runner.os }}-${{ hashFiles('Cargo.lock') }}
      - run: cargo build --locked --release -p simulate
      - name: Run seeds
        run: >
          target/release/simulate run
          ${{ github.event_name == 'schedule' && '--for 1h --keep-going' || '--seeds 300' }}
          --annotations --junit junit.xml --json result.json
      - name: Shrink and render the first failure
        if: failure()
        run: |
          first=$(jq -r '.broken[0].name // empty' result.json)
          test -n "$first" || exit 0
          target/release/simulate replay $first --html page.html || true
          target/release/simulate shrink $first --out shrunk.json || true
          target/release/simulate replay --plan shrunk.json --html shrunk.html || true
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: simulate
          path: |
            junit.xml
            result.json
            page.html
            shrunk.json
            shrunk.html
