"""SQLite files and backups of earlier releases open, and their workflows continue."""

import unittest

from upgrade import for_every_release


@for_every_release("sqlite")
class Sqlite(unittest.TestCase):
    pass


if __name__ == "__main__":
    unittest.main()
