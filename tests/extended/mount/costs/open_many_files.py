"""Opens 10,000 files in the current directory, and closes none of them.

One in 40 is an existing file. The others are temporary files without a name.
"""

import os

names = os.listdir()
for number in range(10_000):
    if number % 40 == 0:
        name = names[number // 40 % len(names)]
        file = os.open(name, os.O_RDONLY)
        os.read(file, 100)
    else:
        file = os.open(".", os.O_TMPFILE | os.O_WRONLY)
        os.write(file, bytes(2000))
