"""Every command, flag, configuration key, chart value and metric that the manual names exists."""

import functools
import unittest

import configuration
import manual
import program
from manual import Name

# These look like names of Meridian's, and belong to something else.
FOREIGN = {
    *("--concurrency", "--sequential", "--workflows"),  # The benchmarks
    "--task-queue-type",  # The `temporal` CLI
    *("fsGroup", "honorLabels", "restartPolicy", "svc.cluster.local"),  # Kubernetes
    "serverNameOverride",  # The TypeScript SDK
    *("history_file", "namespace_delete_delay"),  # Fields of JSON
    *("b.example", "likeThis"),  # Examples
}

PAGES = manual.pages()
METRIC_FAMILIES = {family for page in PAGES.values() for family in manual.metric_families(page)}
# For each kind and place: a text with a name that exists, the part to replace, and a wrong name.
PLANTS = [
    ("Run `meridian quorum status`.", "status", "state"),
    ("```sh\nmeridian failover shop \\\n    --to b\n```", "--to", "--port"),
    ("| Command | What |\n| --- | --- |\n| `meridian hold NAME` | Options: `--for` |\n", "--for", "--force"),
    ("Add `--max-pause 5s`.", "--max-pause", "--max-paus"),
    ("Set `persistence.replicationBacklog.maxAge`.", "maxAge", "maxAges"),
    ("Set `global.tls.refreshInterval`.", "global.tls", "global"),
    ("Set `services.SERVICE.rpc.httpPort`.", "httpPort", "webPort"),
    ("Set `maxConnLifetime`.", "maxConnLifetime", "maxConnLifespan"),
    ("```yaml\nlog: {level: info}\n```", "level", "depth"),
    ("Set `frontend.namespaceRPS`.", "namespaceRPS", "namespaceQPS"),
    ("```yaml\nfrontend.rps: [{value: 1}]\n```", "rps", "qps"),
    ("Set `web.tls.secret`.", "secret", "secrets"),
    ("```sh\nhelm install meridian deploy/chart --set proxy.enabled=true\n```", "enabled", "enable"),
    ("```yaml\nserver: {layout: single-process}\n```", "layout", "shape"),
    ("Watch `replication_lag_seconds`.", "lag_seconds", "lag"),
    ("| Metric | Meaning |\n| --- | --- |\n| `handovers` | Failovers |\n", "handovers", "takeovers"),
]


@functools.cache
def exists(name: Name) -> bool:
    """Whether the name exists, wherever it stands. A static key is looked for later, in the examples of its page."""
    checks = {
        "command": [program.has_command_line],
        "flag": [program.has_flag],
        "dynamic key": [configuration.has_dynamic_key],
        "chart value": [program.has_chart_value],
        "setting": [program.has_chart_value_in_any_section, configuration.has_dynamic_key],
        "word": [program.has_chart_value_in_any_section, program.has_word],
        "metric": [program.has_metric],
    }
    return any(check(name.text) for check in checks[name.kind])


def missing(page: str) -> list[str]:
    """The names of a page that do not exist."""
    examples = manual.static_examples(page)
    found = [key for example in examples for key in configuration.unknown_keys_of_example(example)]
    for name in sorted(manual.names(page, METRIC_FAMILIES)):
        if name.text in FOREIGN or exists(name):
            continue
        if name.kind != "setting" or not configuration.has_static_key(name.text, examples):
            found.append(name.text)
    return found


class Manual(unittest.TestCase):
    maxDiff = None

    def test_every_name_exists(self) -> None:
        self.assertEqual([f"{path}: {name}" for path, page in PAGES.items() for name in missing(page)], [])

    def test_a_planted_name_is_found(self) -> None:
        for page, right, wrong in PLANTS:
            with self.subTest(page):
                self.assertEqual(missing(page), [])
                (found,) = missing(page.replace(right, wrong))
                self.assertIn(wrong, found)


if __name__ == "__main__":
    unittest.main()
