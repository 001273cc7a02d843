"""MariaDB databases and backups of earlier releases open, and their workflows continue."""

import unittest

from upgrade import for_every_release


@for_every_release("mariadb")
class Mariadb(unittest.TestCase):
    pass


if __name__ == "__main__":
    unittest.main()
