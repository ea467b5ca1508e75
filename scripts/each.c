/* For scripts/compare and scripts/mount-speed. */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
/* each create|read|unlink PREFIX COUNT: handles files of 4 KiB, one at a time. */
int main(int count, char **arguments) {
    static char block[8192] = {1}, name[4096];
    for (int number = 0; number < atoi(arguments[3]); number++) {
        sprintf(name, "%s%d", arguments[2], number);
        if (arguments[1][0] == 'u') {
            if (unlink(name)) return 1;
            continue;
        }
        int creates = arguments[1][0] == 'c', file = open(name, creates ? O_WRONLY | O_CREAT | O_TRUNC : O_RDONLY, 0644);
        if ((creates ? write(file, block, 4096) : read(file, block, 8192)) != 4096 || close(file)) return 1;
    }
}
