"""Cassandra keyspaces and OpenSearch indexes of earlier releases open, and their workflows continue."""

import unittest

from upgrade import for_every_release


@for_every_release("cassandra")
class Cassandra(unittest.TestCase):
    pass


if __name__ == "__main__":
    unittest.main()
