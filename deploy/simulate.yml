# Failover tests for your own repository, as GitHub and compatible services read them. Copy this file to
# .github/workflows/simulate.yml, and set the repository variable MERIDIAN_PACKAGE to the URL of your Debian package.
#
# Every change runs the same seeds, so one commit has one verdict. The nightly run tries new ones.
name: simulate

on:
  pull_request:
  schedule:
    - cron: "0 2 * * *"

env:
  # A folder of scenario files for the simulator.
  SCENARIOS: scenarios
  # A scenario for real clusters, and the command that runs your workers and tests. Set up its language in a step before it.
  TEST_SCENARIO: tests/failover.yaml
  TEST_COMMAND: python3 -m unittest

jobs:
  simulate:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - name: Install Meridian
        env:
          MERIDIAN_PACKAGE: ${{ vars.MERIDIAN_PACKAGE }}
        run: |
          curl --fail --silent --show-error --location --output "$RUNNER_TEMP/meridian.deb" "${MERIDIAN_PACKAGE:?set this variable}"
          dpkg-deb --extract "$RUNNER_TEMP/meridian.deb" "$RUNNER_TEMP/meridian"
          echo "$RUNNER_TEMP/meridian/usr/bin" >>"$GITHUB_PATH"
      - name: Simulate
        run: |
          meridian scenario validate "$SCENARIOS"/*.yaml
          if [ "$GITHUB_EVENT_NAME" = schedule ]; then set -- --seeds 200 --from "${GITHUB_RUN_NUMBER}000"; fi
          for file in "$SCENARIOS"/*.yaml; do
            meridian simulate "$file" "$@" --junit "meridian-results/$(basename "$file" .yaml).xml" || failed=1
          done
          exit "${failed:-0}"
      - name: Test the application
        if: ${{ !cancelled() && hashFiles(env.TEST_SCENARIO) != '' }}
        run: meridian test "$TEST_SCENARIO" --junit meridian-results/application.xml -- sh -c "$TEST_COMMAND"
      # JUnit reports, and for each failure a shrunk scenario and a timeline.
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: meridian-results
          path: meridian-results
