"""Copies from descriptor 3 to descriptor 4, without falling back to read."""

import os

os.copy_file_range(3, 4, 100_000)
